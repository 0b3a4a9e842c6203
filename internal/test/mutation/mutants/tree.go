package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// copyModule replaces tree with a copy of the working tree. The tests run in the copy, so mutated code cannot damage
// the checkout, and edits during a run have no effect on it.
func copyModule(ctx context.Context, tree string) error {
	list := exec.CommandContext(ctx, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	names, err := list.Output()
	if err != nil {
		return fmt.Errorf("git ls-files: %w", err)
	}
	if err := os.RemoveAll(tree); err != nil {
		return err
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		info, err := os.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // Deleted, but not committed
		}
		if err != nil {
			return err
		}
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		target := filepath.Join(tree, name)
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(target, data, info.Mode()); err != nil {
			return err
		}
	}
	return nil
}

// instrument rewrites the files in tree, so that each site can be enabled by its number.
func instrument(tree string, sites map[int]site) error {
	byFile := map[string][]wrapper{}
	for _, number := range slices.Sorted(maps.Keys(sites)) {
		site := sites[number]
		for _, w := range site.wrappers {
			w.before = strings.ReplaceAll(w.before, "@", strconv.Itoa(number))
			byFile[site.file] = append(byFile[site.file], w)
		}
	}
	for name, wrappers := range byFile {
		path := filepath.Join(tree, name)
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		source, err = rewrite(source, wrappers)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := os.WriteFile(path, source, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// rewrite applies wrappers, which may be nested. It keeps the line numbers.
func rewrite(source []byte, wrappers []wrapper) ([]byte, error) {
	header, err := parser.ParseFile(token.NewFileSet(), "", source, parser.PackageClauseOnly)
	if err != nil {
		return nil, err
	}
	type edit struct {
		start, end int
		text       string
	}
	clauseEnd := int(header.Name.End() - header.FileStart)
	edits := []edit{{clauseEnd, clauseEnd, `; import "unkai/internal/test/mutation/mutantswitch"`}}
	// Outer wrappers open first and close last. A comparison must be the innermost wrapper of its range, because its
	// operands become two arguments.
	slices.SortStableFunc(wrappers, func(a, b wrapper) int {
		return cmp.Or(a.start-b.start, b.end-a.end, a.comparison[0]-b.comparison[0])
	})
	for _, w := range slices.Backward(wrappers) {
		edits = append(edits, edit{w.end, w.end, w.after})
	}
	for _, w := range wrappers {
		edits = append(edits, edit{w.start, w.start, w.before})
		if w.comparison != [2]int{} {
			edits = append(edits, edit{w.comparison[0], w.comparison[1], ","})
		}
	}
	slices.SortStableFunc(edits, func(a, b edit) int { return a.start - b.start })
	var out bytes.Buffer
	copied := 0
	for _, e := range edits {
		out.Write(source[copied:e.start])
		out.WriteString(e.text)
		copied = e.end
	}
	out.Write(source[copied:])
	return out.Bytes(), nil
}

// goFlags are the gate's build flags. With -trimpath, the copy shares the build cache with the checkout.
const goFlags = "GOFLAGS=-buildvcs=false -trimpath -pgo=off -gcflags=all=-dwarf=false -vet=off"

// runGo runs the go command in dir and returns its output.
func runGo(ctx context.Context, dir string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), goFlags)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}
