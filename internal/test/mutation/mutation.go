// Package mutation plants bugs in the source code, to check that a test finds them. It compiles all bugs of a test
// into one binary through a build overlay, and an environment variable enables one of them.
package mutation

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

const variable = "UNKAI_PLANTED"

// Bug is a plausible programming error.
type Bug struct {
	Name  string
	Edits []Edit
}

// Edit replaces text that occurs exactly once in a source file, whose path is relative to the module. The replacement
// must behave like the original unless PLANTED is true. PLANTED expands to a check that the bug is enabled.
type Edit struct {
	File, Original, Replacement string
}

// Replace returns an Edit.
func Replace(file, original, replacement string) Edit { return Edit{file, original, replacement} }

// findRoot returns the module's directory.
func findRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	for err == nil && dir != filepath.Dir(dir) {
		if _, missing := os.Stat(filepath.Join(dir, "go.mod")); missing == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	t.Fatalf("the test runs outside the module: %v", err)
	return ""
}

// Apply applies the edits of all bugs in memory. It returns the contents of the changed and added files by path.
func Apply(t *testing.T, bugs []Bug) map[string]string {
	t.Helper()
	root := findRoot(t)
	files := map[string]string{}
	for _, bug := range bugs {
		for _, e := range bug.Edits {
			path := filepath.Join(root, e.File)
			if files[path] == "" {
				source, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				files[path] = string(source)
			}
			if n := strings.Count(files[path], e.Original); n != 1 {
				t.Fatalf("cannot plant the bug %q: %s contains this text %d times, want 1:\n%s", bug.Name, e.File, n, e.Original)
			}
			replacement := strings.ReplaceAll(e.Replacement, "PLANTED", fmt.Sprintf("(planted == %q)", bug.Name))
			files[path] = strings.Replace(files[path], e.Original, replacement, 1)
			declareSwitch(files, path)
		}
	}
	return files
}

// declareSwitch adds the variable that PLANTED reads to the package of a file.
func declareSwitch(files map[string]string, path string) {
	dir := filepath.Dir(path)
	name, pkg := "planted_switch.go", filepath.Base(dir)
	if strings.HasSuffix(path, "_test.go") {
		name, pkg = "planted_switch_test.go", pkg+"_test"
	}
	files[filepath.Join(dir, name)] = fmt.Sprintf("package %s\n\nimport \"os\"\n\nvar planted = os.Getenv(%q)\n", pkg, variable)
}

// Binary is the test binary of a package, with bugs that are disabled by default.
type Binary struct{ path string }

// Build compiles the tests of the current package with the bugs. overlay maps further source files to the files
// that replace them, and may be nil.
func Build(t *testing.T, bugs []Bug, overlay map[string]string) Binary {
	t.Helper()
	dir := t.TempDir()
	writeFile := func(name string, text []byte) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	replaced := map[string]string{}
	maps.Copy(replaced, overlay)
	for path, text := range Apply(t, bugs) {
		replaced[path] = writeFile(strconv.Itoa(len(replaced))+".go", []byte(text))
	}
	config, err := json.Marshal(map[string]map[string]string{"Replace": replaced})
	if err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, "planted.test")
	build := exec.Command("go", "test", "-c", "-vet=off", "-overlay", writeFile("overlay.json", config), "-o", binary, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the test binary: %v\n%s", err, out)
	}
	return Binary{binary}
}

// Run runs the binary with the named bug enabled, or with none if the name is empty. It reports whether a test failed.
func (b Binary) Run(t *testing.T, bug string, args ...string) (output string, hasFailed bool) {
	t.Helper()
	cmd := exec.Command(b.path, args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir(), variable+"="+bug)
	out, err := cmd.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "--- FAIL: Test") {
		t.Fatalf("the test with %q and bug %q did not run: %v\n%s", args, bug, err, out)
	}
	return string(out), err != nil
}

// FirstFailure returns the first message in a test's output that does not contain ignored.
func FirstFailure(out, ignored string) string {
	for line := range strings.Lines(out) {
		if strings.Contains(line, "_test.go:") && (ignored == "" || !strings.Contains(line, ignored)) {
			return strings.TrimSpace(line)
		}
	}
	return "no failure message"
}
