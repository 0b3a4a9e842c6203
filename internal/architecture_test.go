// Package internal_test enforces the rules of docs/internals/ARCHITECTURE.md and checks the links
// in the docs.
package internal_test

import (
	"bufio"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "unkai"

// packageRules is a row of the table in docs/internals/ARCHITECTURE.md.
type packageRules struct {
	mayImport      []string
	ownedLibraries []string
}

// sharedLibraries lists extensions of the standard library, which any package outside core may
// import.
var sharedLibraries = []string{"golang.org/x/sync", "golang.org/x/sys", "golang.org/x/term", "golang.org/x/time"}

// impureImports are forbidden in internal/core: I/O, time, randomness and concurrency.
var impureImports = []string{
	"bufio", "context", "crypto/rand", "crypto/tls", "crypto/x509", "database", "io", "log", "math/rand", "net", "os", "runtime", "sync", "syscall", "time", "unsafe",
	"golang.org/x", module + "/internal/base/wait",
}

func readTable(t *testing.T) map[string]packageRules {
	t.Helper()
	f, err := os.Open("../docs/internals/ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	table := map[string]packageRules{}
	for s := bufio.NewScanner(f); s.Scan(); {
		cells := strings.Split(s.Text(), "|")
		if len(cells) != 6 || !strings.HasPrefix(strings.TrimSpace(cells[1]), "`") {
			continue
		}
		table[backquotedWords(cells[1])[0]] = packageRules{mayImport: backquotedWords(cells[3]), ownedLibraries: backquotedWords(cells[4])}
	}
	if len(table) == 0 {
		t.Fatal("docs/internals/ARCHITECTURE.md has no table of packages")
	}
	return table
}

func backquotedWords(cell string) (out []string) {
	for i, s := range strings.Split(cell, "`") {
		if i%2 == 1 {
			out = append(out, s)
		}
	}
	return out
}

// source is a parsed file of the module.
type source struct {
	path, pkg string
	test      bool
	file      *ast.File
}

func readSources(t *testing.T) []source {
	t.Helper()
	out, err := parseSources()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// parseSources parses the module once for all tests.
var parseSources = sync.OnceValues(func() ([]source, error) {
	var out []source
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() && filepath.Ext(path) != ".go" {
			return err
		}
		if d.IsDir() {
			if name := d.Name(); name != ".." && (strings.HasPrefix(name, ".") || name == "testdata") {
				return fs.SkipDir
			}
			return nil
		}
		rel, err := filepath.Rel("..", path)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution|parser.ParseComments)
		if err != nil {
			return err
		}
		pkg := filepath.ToSlash(filepath.Dir(rel))
		if pkg == "." {
			pkg = "~"
		}
		out = append(out, source{path: rel, pkg: pkg, test: strings.HasSuffix(path, "_test.go"), file: file})
		return nil
	})
	return out, err
})

func importPaths(s source) (out []string) {
	for _, i := range s.file.Imports {
		path, err := strconv.Unquote(i.Path.Value)
		if err != nil {
			panic(err)
		}
		out = append(out, path)
	}
	return out
}

func isUnder(path, root string) bool { return path == root || strings.HasPrefix(path, root+"/") }

func TestEveryPackageIsInTheTable(t *testing.T) {
	table, seen := readTable(t), map[string]bool{}
	for _, s := range readSources(t) {
		if s.pkg == "internal" {
			continue // this test
		}
		seen[s.pkg] = true
		if _, ok := table[s.pkg]; !ok {
			t.Errorf("%s: package %s is not in the table of docs/internals/ARCHITECTURE.md", s.path, s.pkg)
		}
	}
	for pkg := range table {
		if !seen[pkg] {
			t.Errorf("docs/internals/ARCHITECTURE.md: package %s does not exist", pkg)
		}
	}
}

// readLayers returns the row of each folder in the diagram, counted from 1 at the top.
func readLayers(t *testing.T) map[string]int {
	t.Helper()
	const folderColumns = 22
	_, diagram, _ := strings.Cut(readText(t, "docs/internals/ARCHITECTURE.md"), "```layers\n")
	diagram, _, _ = strings.Cut(diagram, "\n```")
	rows := map[string]int{}
	for i, line := range strings.Split(diagram, "\n") {
		for folder := range strings.FieldsSeq(line[:min(len(line), folderColumns)]) {
			rows[folder] = i + 1
		}
	}
	return rows
}

func folderOf(pkg string) string {
	folder, _, _ := strings.Cut(strings.TrimPrefix(pkg, "internal/"), "/")
	return folder
}

func TestFoldersImportOnlyDownwards(t *testing.T) {
	rows := readLayers(t)
	for pkg, rules := range readTable(t) {
		from := folderOf(pkg)
		if slices.Contains([]string{"~", "bench", "cmd", "e2e", "test"}, from) {
			continue
		}
		if rows[from] == 0 {
			t.Errorf("the diagram in docs/internals/ARCHITECTURE.md lacks the folder %s", from)
		}
		for _, path := range rules.mayImport {
			if to := folderOf(path); to != from && rows[to] <= rows[from] {
				t.Errorf("%s imports %s, but %s is not below %s in the diagram", pkg, path, to, from)
			}
		}
	}
}

func TestImportsMatchTheTable(t *testing.T) {
	table := readTable(t)
	for _, s := range readSources(t) {
		if s.test {
			continue
		}
		for _, path := range importPaths(s) {
			to, inModule := strings.CutPrefix(path, module+"/")
			switch {
			case path == module, to == "internal/base/sliceutil", to == "internal/base/wait", to == "internal/core/invariants":
			case inModule:
				if !slices.Contains(table[s.pkg].mayImport, to) {
					t.Errorf("%s: %s may not import %s", s.path, s.pkg, to)
				}
			case strings.Contains(strings.Split(path, "/")[0], "."):
				checkLibrary(t, table, s, path)
			}
		}
	}
}

// A row that allows more than its package imports would hide a new dependency.
func TestTableHasNoUnusedImports(t *testing.T) {
	imports := map[string][]string{}
	for _, s := range readSources(t) {
		if !s.test {
			imports[s.pkg] = append(imports[s.pkg], importPaths(s)...)
		}
	}
	for pkg, rules := range readTable(t) {
		for _, allowed := range rules.mayImport {
			if !slices.Contains(imports[pkg], module+"/"+allowed) {
				t.Errorf("docs/internals/ARCHITECTURE.md: %s does not import %s", pkg, allowed)
			}
		}
		for _, lib := range rules.ownedLibraries {
			if !slices.ContainsFunc(imports[pkg], func(path string) bool { return isUnder(path, lib) }) {
				t.Errorf("docs/internals/ARCHITECTURE.md: %s does not import %s", pkg, lib)
			}
		}
	}
}

// checkLibrary fails the test if s imports a library that its package does not own.
func checkLibrary(t *testing.T, table map[string]packageRules, s source, path string) {
	t.Helper()
	for _, lib := range sharedLibraries {
		if isUnder(path, lib) {
			return
		}
	}
	for _, lib := range table[s.pkg].ownedLibraries {
		if isUnder(path, lib) {
			return
		}
	}
	t.Errorf("%s: %s may not import the library %s", s.path, s.pkg, path)
}

func TestEachLibraryHasOnePackage(t *testing.T) {
	owner := map[string]string{}
	table := readTable(t)
	for _, pkg := range slices.Sorted(maps.Keys(table)) {
		for _, lib := range table[pkg].ownedLibraries {
			if other, ok := owner[lib]; !ok {
				owner[lib] = pkg
			} else if !isUnder(pkg, other) {
				t.Errorf("library %s has two owners: %s and %s", lib, other, pkg)
			}
		}
	}
}

func TestCoreIsPure(t *testing.T) {
	for _, s := range readSources(t) {
		if s.test || !strings.HasPrefix(s.pkg, "internal/core/") && s.pkg != "~" {
			continue
		}
		for _, path := range importPaths(s) {
			for _, bad := range impureImports {
				if isUnder(path, bad) {
					t.Errorf("%s: a pure package may not import %s", s.path, path)
				}
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n.(type) {
			case *ast.GoStmt, *ast.SelectStmt, *ast.SendStmt, *ast.ChanType:
				t.Errorf("%s: a pure package may not start goroutines or use channels", s.path)
				return false
			}
			return true
		})
	}
}

func TestEveryPackageHasOneDocComment(t *testing.T) {
	docs := map[string]int{}
	for _, s := range readSources(t) {
		if s.test {
			continue
		}
		docs[s.pkg] += 0
		if s.file.Doc != nil {
			docs[s.pkg]++
		}
	}
	for pkg, n := range docs {
		if n != 1 {
			t.Errorf("package %s has %d package comments, want 1", pkg, n)
		}
	}
}

func TestNoGenericPackageOrFileNames(t *testing.T) {
	for _, s := range readSources(t) {
		for _, part := range append(strings.Split(s.pkg, "/"), strings.TrimSuffix(filepath.Base(s.path), ".go")) {
			if slices.Contains([]string{"util", "utils", "common", "helper", "helpers", "misc"}, part) {
				t.Errorf("%s: the name %q is too generic", s.path, part)
			}
		}
	}
}

// Package node only opens, connects and stops components. A large type suggests that it has taken
// over their work.
func TestNodeHasNoLargeTypes(t *testing.T) {
	const maxFields = 12
	for _, s := range readSources(t) {
		if s.pkg != "internal/node" || s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || spec.Name.Name == "components" { // a plain list, with one field for each component
				return true
			}
			if str, ok := spec.Type.(*ast.StructType); ok {
				fields := 0
				for _, f := range str.Fields.List {
					fields += max(1, len(f.Names))
				}
				if fields > maxFields {
					t.Errorf("%s: %s has %d fields, more than %d", s.path, spec.Name, fields, maxFields)
				}
			}
			return true
		})
	}
}

func TestLibrariesDoNotLinkTheInterpreter(t *testing.T) {
	imports := map[string][]string{}
	for _, s := range readSources(t) {
		if !s.test {
			imports[s.pkg] = append(imports[s.pkg], importPaths(s)...)
		}
	}
	for root, want := range map[string]bool{"client": false, "embed": false, "embed/embedtest": false, "cmd/unkai": true} {
		linked := []string{root}
		for i := 0; i < len(linked); i++ {
			for _, path := range imports[linked[i]] {
				if pkg := strings.TrimPrefix(path, module+"/"); !slices.Contains(linked, pkg) {
					linked = append(linked, pkg)
				}
			}
		}
		if got := slices.Contains(linked, "internal/server/redis/script"); got != want {
			t.Errorf("%s links the Lua interpreter: got %v, want %v", root, got, want)
		}
	}
}
