package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"unkai/internal/test/testenv"
)

const exampleSource = `package example

import "sync"

var mu sync.Mutex

func Clamp(n int, isExact bool, sync func() error) (int, error) {
	mu.Lock()
	defer mu.Unlock()
	if n > 10 &&
		!isExact {
		halve(&n)
	}
	if n < 0 {
		return 0, nil
	}
	return n, sync()
}

func halve(n *int) { *n /= 2 }
`

const exampleTest = `package example

import (
	"io"
	"testing"
)

func TestClamp(t *testing.T) {
	for _, n := range []int{0, 10, 12} {
		got, err := Clamp(n, false, func() error { return io.EOF })
		if want := map[int]int{10: 10, 12: 6}[n]; got != want || err == nil {
			t.Errorf("Clamp(%d) = %d, %v", n, got, err)
		}
	}
}
`

func TestRunOnExampleModule(t *testing.T) {
	testenv.SkipIfShort(t)
	const switchFile = "internal/test/mutation/mutantswitch/switch.go"
	switchSource, err := os.ReadFile("../mutantswitch/switch.go")
	must(t, err)
	stateDir := t.TempDir()
	s, err := loadSample(stateDir, 1)
	must(t, err)
	tree := filepath.Join(s.dir, "tree")
	for name, text := range map[string]string{
		"go.mod": "module unkai\n\ngo 1.27\n", switchFile: string(switchSource),
		"example/a.go": exampleSource, "example/a_test.go": exampleTest,
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(tree, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(tree, name), []byte(text), 0o600))
	}
	sites, err := findSites(t.Context(), tree, []string{"./example"})
	must(t, err)
	must(t, s.draw(sites, len(sites)))
	must(t, instrument(tree, s.locate(sites)))
	must(t, runSuite(t.Context(), s, suite{dir: "example", isNear: true}, tree, options{workers: 1}))

	resumed, err := loadSample(stateDir, 1)
	must(t, err)
	survives := map[string]bool{}
	for _, m := range resumed.Mutants {
		survives[m.ID] = m.isAlive()
	}
	want := map[string]bool{
		"example/a.go Clamp lock: mu.Lock()":            true,
		"example/a.go Clamp negate: n > 10 && !isExact": false,
		"example/a.go Clamp operand: n > 10":            false,
		"example/a.go Clamp operand: !isExact":          true,
		"example/a.go Clamp boundary: n > 10":           false,
		"example/a.go Clamp call: halve(&n)":            false,
		"example/a.go Clamp negate: n < 0":              false,
		"example/a.go Clamp boundary: n < 0":            false,
		"example/a.go Clamp call: sync()":               false,
	}
	if !maps.Equal(survives, want) || !resumed.Finished["example TestClamp"] {
		t.Errorf("survivors: got %v, want %v; finished: %v", survives, want, resumed.Finished)
	}
}

func TestSeedDeterminesSample(t *testing.T) {
	var sites []site
	for _, letter := range "abcdefghijklmnopqrstuvwxyz" {
		sites = append(sites, site{id: string(letter)})
	}
	draw := func(stateDir string, seed uint64, size int) []mutant {
		s, err := loadSample(stateDir, seed)
		must(t, err)
		must(t, os.MkdirAll(s.dir, 0o700))
		must(t, s.draw(sites, size))
		return s.Mutants
	}
	stateDir := t.TempDir()
	first := draw(stateDir, 1, 13)
	slices.Reverse(sites)
	if again := draw(t.TempDir(), 1, 13); !slices.Equal(again, first) {
		t.Errorf("the same seed drew %v and %v", first, again)
	}
	if other := draw(t.TempDir(), 2, 13); slices.Equal(other, first) {
		t.Errorf("two seeds drew %v", first)
	}
	for _, m := range draw(stateDir, 2, 13) {
		if slices.Contains(first, m) {
			t.Errorf("the second sample repeats %s", m.ID)
		}
	}
}

func TestEachExclusionHasReason(t *testing.T) {
	_, err := readExclusions(filepath.Base(exclusionsFile))
	must(t, err)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
