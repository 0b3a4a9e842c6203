package internal_test

import (
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	repository = os.DirFS("..")

	fencedCode = regexp.MustCompile("(?ms)^ *```.*?^ *```+ *$")
	inlineCode = regexp.MustCompile("`[^`\n]*`")
	// linkTarget matches inline links, images, link definitions and HTML attributes.
	linkTarget  = regexp.MustCompile(`(?m)(?:\]\(|^\[[^\]^]+\]: +| (?:src|href)=")([^\s)"]+)`)
	heading     = regexp.MustCompile(`(?m)^#+ +(.*?) *$`)
	headingLink = regexp.MustCompile(`\]\([^)]*\)`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
	// dottedNumber matches a whole version or IP address.
	dottedNumber = regexp.MustCompile(`\d+(?:\.\d+)+`)
	// docsPath matches a page in the repository or in an installed package.
	docsPath = regexp.MustCompile(`(?:\bdocs|/usr/share/doc/unkai)/([\w/-]+\.md(?:#[\w-]+)?)`)
	pageName = regexp.MustCompile(`[A-Z-]+\.md\b`)

	// sourceFiles matches the files whose messages and comments may refer to the manual.
	sourceFiles = []string{"*.go", "*.rb", "*.html", "*.js", "*.yaml", "*.yml", "monitoring/*", "packaging/*", ".ci/*"}
)

func TestDocsLinksResolve(t *testing.T) {
	for _, name := range listFiles(t, "*.md") {
		text := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(readText(t, name), ""), "")
		for _, link := range linkTarget.FindAllStringSubmatch(text, -1) {
			if err := checkLink(t, name, link[1]); err != nil {
				t.Errorf("%s: broken link %s: %v", name, link[1], err)
			}
		}
	}
}

func TestDocsPathsInSourcesExist(t *testing.T) {
	references := 0
	for _, name := range listFiles(t, sourceFiles...) {
		for _, match := range docsPath.FindAllStringSubmatch(readText(t, name), -1) {
			references++
			if err := checkLink(t, ".", "docs/"+match[1]); err != nil {
				t.Errorf("%s: broken reference %s: %v", name, match[0], err)
			}
		}
	}
	if references == 0 {
		t.Error("found no reference to the manual")
	}
}

// TestDocsPathsInSourcesExist would miss a page without its directory, or a path that is split between two strings.
// Only the pages in the repository's root need no directory.
func TestSourcesNamePagesByPath(t *testing.T) {
	for _, name := range listFiles(t, sourceFiles...) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		unchecked := docsPath.ReplaceAllString(readText(t, name), "")
		for _, page := range pageName.FindAllString(unchecked, -1) {
			if _, err := fs.Stat(repository, page); err != nil {
				t.Errorf("%s: write the whole path of %s in one string, starting with docs/", name, page)
			}
		}
	}
}

// The manual describes the current release, so it needs no release numbers.
func TestManualNamesNoRelease(t *testing.T) {
	// BENCHMARKS.md must state which release it measured.
	exempt := []string{"docs/UPGRADING.md", "docs/reference/FORMATS.md", "docs/BENCHMARKS.md"}
	var releases []string
	for _, h := range heading.FindAllStringSubmatch(readText(t, "CHANGELOG.md"), -1) {
		releases = append(releases, dottedNumber.FindAllString(h[1], -1)...)
	}
	if len(releases) == 0 {
		t.Fatal("CHANGELOG.md lists no release")
	}
	for _, name := range listFiles(t, "docs/*.md", "docs/reference/*.md") {
		if slices.Contains(exempt, name) {
			continue
		}
		for _, number := range dottedNumber.FindAllString(readText(t, name), -1) {
			if slices.Contains(releases, number) {
				t.Errorf("%s names release %s; move the passage to docs/UPGRADING.md or the changelog", name, number)
			}
		}
	}
}

// checkLink returns an error if a relative link in the file from leads to no file or no heading.
func checkLink(t *testing.T, from, link string) error {
	u, err := url.Parse(link)
	if err != nil || u.IsAbs() {
		return err
	}
	target := from
	if u.Path != "" {
		target = path.Join(path.Dir(from), u.Path)
	}
	if _, err := fs.Stat(repository, target); err != nil {
		return err
	}
	if u.Fragment != "" && path.Ext(target) == ".md" && !slices.Contains(listAnchors(readText(t, target)), u.Fragment) {
		return fmt.Errorf("%s has no such heading", target)
	}
	return nil
}

// listAnchors returns the anchors that GitHub gives to the headings of a page.
func listAnchors(page string) (anchors []string) {
	seen := map[string]int{}
	for _, h := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(page, ""), -1) {
		title := punctuation.ReplaceAllString(headingLink.ReplaceAllString(h[1], ""), "")
		anchor := strings.ReplaceAll(strings.ToLower(title), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// listFiles returns the repository's files whose name or path matches one of the patterns.
func listFiles(t *testing.T, patterns ...string) (names []string) {
	t.Helper()
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := strings.HasPrefix(d.Name(), ".") && name != "." && name != ".ci"
		if d.IsDir() && (hidden || name == "dist" || d.Name() == "node_modules") {
			return fs.SkipDir
		}
		if d.Type().IsRegular() && slices.ContainsFunc(patterns, func(pattern string) bool {
			byName, _ := path.Match(pattern, d.Name())
			byPath, _ := path.Match(pattern, name)
			return byName || byPath
		}) {
			names = append(names, name)
		}
		return nil
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("found %d files that match %v: %v", len(names), patterns, err)
	}
	return names
}

func readText(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
