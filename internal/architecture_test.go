// Package internal_test enforces the rules of docs/internals/ARCHITECTURE.md and checks the links
// in the docs.
package internal_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "unkai"

// libraryImporters maps each third-party library to the package that may import it. Its
// subpackages may import the library too.
var libraryImporters = map[string]string{
	"github.com/spf13/cobra":                  "internal/cli",
	"github.com/spf13/pflag":                  "internal/cli",
	"github.com/pelletier/go-toml/v2":         "internal/cli",
	"github.com/coreos/go-systemd":            "internal/cli/servercmd",
	"github.com/clipperhouse/displaywidth":    "internal/cli/render",
	"github.com/gdamore/tcell/v3":             "internal/cli/top",
	"github.com/zeebo/xxh3":                   "internal/core/ring",
	"github.com/klauspost/compress/s2":        "internal/replication/transfer",
	"golang.org/x/crypto":                     "internal/security/auth",
	"golang.org/x/text":                       "internal/base/textfile",
	"github.com/prometheus/client_golang":     "internal/server/admin",
	"github.com/yuin/gopher-lua":              "internal/server/redis/script",
	"github.com/cockroachdb/pebble/v2":        "internal/store/disk",
	"pgregory.net/rapid":                      "internal/store/storetest",
	"github.com/HdrHistogram/hdrhistogram-go": "internal/tools/bench",
	"github.com/anishathalye/porcupine":       "internal/tools/lincheck",
	"go.etcd.io/etcd":                         "bench/internal/system",
	"go.uber.org/zap":                         "bench/internal/system",
	"github.com/nats-io/nats.go":              "bench/internal/system",
	"github.com/redis/rueidis":                "bench/internal/system",
	"github.com/bradfitz/gomemcache":          "bench/internal/system",
	"github.com/redis/go-redis/v9":            "bench/locks",
	"github.com/go-redsync/redsync/v4":        "bench/locks",
}

// sharedPackages are pure, and any layer may import them.
var sharedPackages = []string{"internal/base/sliceutil", "internal/core/invariants", "internal/core/kv"}

// sharedLibraries lists extensions of the standard library, which any package outside core may
// import.
var sharedLibraries = []string{"golang.org/x/sync", "golang.org/x/sys", "golang.org/x/term", "golang.org/x/time"}

// impureImports are forbidden in internal/core: I/O, time, randomness and concurrency.
var impureImports = []string{
	"bufio", "context", "crypto/rand", "crypto/tls", "crypto/x509", "database", "io", "log", "math/rand", "net", "os", "runtime", "sync", "syscall", "time", "unsafe",
	"golang.org/x", module + "/internal/base/wait",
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

// readImports returns the imports of each package, without those of its tests.
func readImports(t *testing.T) map[string][]string {
	t.Helper()
	imports := map[string][]string{}
	for _, s := range readSources(t) {
		if !s.test {
			imports[s.pkg] = append(imports[s.pkg], importPaths(s)...)
		}
	}
	for pkg, paths := range imports {
		slices.Sort(paths)
		imports[pkg] = slices.Compact(paths)
	}
	return imports
}

// readLayers returns the row of each folder in the table of layers. Lower layers have higher
// numbers.
func readLayers(t *testing.T) map[string]int {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, "docs/internals/ARCHITECTURE.md"), "## Layers\n\n")
	table, _, _ := strings.Cut(section, "\n\n")
	lines := strings.Split(table, "\n")
	rows := map[string]int{}
	for i, line := range lines {
		firstCell, _, _ := strings.Cut(line, " | ")
		for _, folder := range backquotedWords(firstCell) {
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
	for pkg, paths := range readImports(t) {
		from := folderOf(pkg)
		if slices.Contains([]string{".", "bench", "cmd", "e2e", "test"}, from) || pkg == "internal/store/storetest" {
			continue
		}
		if rows[from] == 0 {
			t.Errorf("the layers in docs/internals/ARCHITECTURE.md lack the folder %s", from)
		}
		for _, path := range paths {
			imported, inModule := strings.CutPrefix(path, module+"/")
			if !inModule || slices.Contains(sharedPackages, imported) {
				continue
			}
			if to := folderOf(imported); to != from && rows[to] <= rows[from] {
				t.Errorf("%s imports %s, but %s is not a layer below %s", pkg, imported, to, from)
			}
		}
	}
}

func TestEachLibraryHasOneImporter(t *testing.T) {
	used := map[string]bool{}
	for pkg, paths := range readImports(t) {
		for _, path := range paths {
			host, _, _ := strings.Cut(path, "/")
			if !strings.Contains(host, ".") {
				continue
			}
			allowed := slices.ContainsFunc(sharedLibraries, func(lib string) bool { return isUnder(path, lib) })
			for lib, importer := range libraryImporters {
				if isUnder(path, lib) && isUnder(pkg, importer) {
					allowed = true
					used[lib] = true
				}
			}
			if !allowed {
				t.Errorf("%s may not import %s; see libraryImporters", pkg, path)
			}
		}
	}
	for lib, importer := range libraryImporters {
		if !used[lib] {
			t.Errorf("%s does not import %s; remove it from libraryImporters", importer, lib)
		}
	}
}

func TestCoreIsPure(t *testing.T) {
	for _, s := range readSources(t) {
		if s.test || !strings.HasPrefix(s.pkg, "internal/core/") {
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

func TestNodeTestsMatchSourceFiles(t *testing.T) {
	for _, s := range readSources(t) {
		if s.pkg != "internal/node" || !s.test {
			continue
		}
		tested := strings.TrimSuffix(filepath.ToSlash(s.path), "_test.go") + ".go"
		if _, err := fs.Stat(repository, tested); err != nil {
			t.Errorf("%s tests no source file; a test of whole nodes belongs in internal/test/integration", s.path)
		}
	}
}

// listLinked returns root and all that it imports, directly or indirectly.
func listLinked(imports map[string][]string, root string) []string {
	linked := []string{root}
	for i := 0; i < len(linked); i++ {
		for _, path := range imports[linked[i]] {
			if pkg := strings.TrimPrefix(path, module+"/"); !slices.Contains(linked, pkg) {
				linked = append(linked, pkg)
			}
		}
	}
	return linked
}

// The container image is built only from the directories that .dockerignore lists as exceptions.
func TestImageContextHasAllLinkedPackages(t *testing.T) {
	imports := readImports(t)
	patterns := strings.Fields(readText(t, ".dockerignore"))
	for _, pkg := range listLinked(imports, "cmd/unkai") {
		_, isInModule := imports[pkg]
		directory, _, _ := strings.Cut(pkg, "/")
		if isInModule && !slices.Contains(patterns, "!"+directory) {
			t.Errorf("the binary links %s: add !%s to .dockerignore", pkg, directory)
		}
	}
}

func TestLibrariesDoNotLinkTheInterpreter(t *testing.T) {
	imports := readImports(t)
	for root, want := range map[string]bool{"client": false, "embed": false, "embed/embedtest": false, "cmd/unkai": true} {
		linked := listLinked(imports, root)
		if got := slices.Contains(linked, "internal/server/redis/script"); got != want {
			t.Errorf("%s links the Lua interpreter: got %v, want %v", root, got, want)
		}
	}
}
