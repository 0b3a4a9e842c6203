package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func formatSection(name, command string) string {
	return "```sh\n" + command + "\n```\nMethod.\n" + startMarker + name + " 1m -->\nold " + name + "\n" + endMarker + "\n"
}

func writePage(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "page.md")
	if err := writePublicFile(path, []byte(text)); err != nil {
		t.Fatal(err)
	}
	return path
}

func mustReadPage(t *testing.T, path string) (string, []section) {
	t.Helper()
	text, sections, err := readPage(path)
	if err != nil {
		t.Fatal(err)
	}
	return text, sections
}

func TestOnlySuccessfulSectionsChange(t *testing.T) {
	failing := formatSection("failing", "echo > ../docs/images/bad.svg; echo partial; false | cat") + formatSection("text", "echo no table")
	working := formatSection("working", "echo > ../docs/images/good.svg; printf '| %s | %s |\\n|---|---|' /tmp/unkai /tmp/unkai-last")
	p := &publisher{
		page:    writePage(t, failing+working+"Footer.\n"),
		newPath: "new binary",
		oldPath: "old binary",
		version: "unkai 9.9",
	}
	_, p.sections = mustReadPage(t, p.page)
	for range 2 {
		if err := p.publishSections(t.Context(), t.TempDir()); err == nil || !strings.HasSuffix(err.Error(), "--only failing,text") {
			t.Fatalf("got %v, want an error that names the failed sections", err)
		}
	}
	text, _ := mustReadPage(t, p.page)
	for _, want := range []string{failing, "unkai 9.9", "fsync took", "| new binary | old binary |", endMarker + "\nFooter.\n"} {
		if strings.Count(text, want) != 1 {
			t.Errorf("the page must contain %q once:\n%s", want, text)
		}
	}
	if strings.Contains(text, "old working") {
		t.Errorf("the page keeps replaced results:\n%s", text)
	}
	charts, err := os.ReadDir(filepath.Join(filepath.Dir(p.page), "images"))
	if err != nil || len(charts) != 1 || charts[0].Name() != "good.svg" {
		t.Errorf("got charts %v and error %v, want only good.svg", charts, err)
	}
}

func TestInvalidPagesAreRejected(t *testing.T) {
	a := formatSection("a", "true")
	b := formatSection("b", "true")
	for want, text := range map[string]string{
		"no result markers": "Text.\n",
		"appears twice":     a + a,
		"end marker":        strings.Replace(a+b, endMarker, "", 1),
		"no sh block":       a + strings.Replace(b, "```sh", "```text", 1),
		"invalid duration":  strings.Replace(a, " 1m", "", 1),
	} {
		if _, _, err := readPage(writePage(t, text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestResultsOmitLocalPaths(t *testing.T) {
	got, ok := extractResults("\n`go run ./a --unkai /x`\n\nData on ext4.\n\n| A |\n|---|\n")
	if want := "| A |\n|---|"; !ok || got != want {
		t.Errorf("got %q and %v, want %q", got, ok, want)
	}
}

func TestEveryCommandOnThePageHasResults(t *testing.T) {
	text, sections := mustReadPage(t, "../../docs/BENCHMARKS.md")
	_, body, _ := strings.Cut(text, "\n## ")
	if commands := len(shellBlock.FindAllString(body, -1)); commands != len(sections) {
		t.Errorf("the page has %d commands, but %d pairs of result markers", commands, len(sections))
	}
	for _, s := range sections {
		if !containsTable(text[s.from:s.to]) {
			t.Errorf("the results of section %s have no table", s)
		}
	}
}

// The storm's command runs in a nested shell, inside a network namespace.
func TestNestedShellGetsThePaths(t *testing.T) {
	p := &publisher{newPath: "new binary", oldPath: "old binary"}
	s := section{command: "sh -c 'printf %s, /tmp/unkai /tmp/unkai-last ../docs/images'"}
	out, err := p.newCommand(t.Context(), s, t.TempDir(), "charts").Output()
	if want := "new binary,old binary,charts,"; err != nil || string(out) != want {
		t.Errorf("got %q and %v, want %q", out, err, want)
	}
}
