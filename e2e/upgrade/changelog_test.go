package upgrade

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// The changelog begins with the version of the binary, which no earlier release has. Its other
// sections are the releases that the compatibility tests use.
func TestChangelogListsReleases(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(harness.RepoPath("CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(harness.BinaryPath(t), "version").Output()
	if err != nil {
		t.Fatal(err)
	}
	headings := regexp.MustCompile(`(?m)^## (\d+\.\d+\.\d+)(?:, commit (\w{7}))?`).FindAllStringSubmatch(string(text), -1)
	if len(headings) == 0 || !strings.HasPrefix(string(out), "unkai "+headings[0][1]+",") {
		t.Fatalf("the binary reports %q, and the changelog has the sections %q", out, headings)
	}
	var listed, tested []string
	for _, h := range slices.Backward(headings[1:]) {
		if h[1] == headings[0][1] {
			t.Errorf("release %s already has version %s", h[2], h[1])
		}
		listed = append(listed, h[2])
	}
	for _, commit := range release.All {
		tested = append(tested, commit[:7])
	}
	if !slices.Equal(listed, tested) {
		t.Errorf("the changelog lists %q, and the tests use %q", listed, tested)
	}
}
