package client

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
)

func TestClientDoesNotImportTheServer(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}").Output()
	if err != nil || !strings.Contains(string(out), "unkai/internal/connect/netclient") {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	allowed := []string{
		"unkai/client", "unkai/internal/connect/netclient", "unkai/internal/api/clusterid",
		"unkai/internal/base/wait", "unkai/internal/core/",
		"unkai/internal/base/humanize", "github.com/zeebo/xxh3", "github.com/klauspost/cpuid", "golang.org/x/sys",
	}
	for path := range strings.FieldsSeq(string(out)) {
		if path != "unkai" && !slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
			t.Errorf("package client depends on %s", path)
		}
	}
}

// scriptedBackend returns fixed results in order, and records the operations.
type scriptedBackend struct {
	Backend
	results []kv.Result
	ops     []kv.Op
}

func (s *scriptedBackend) Do(_ context.Context, b *kv.Batch) {
	s.ops = append(s.ops, b.Ops...)
	b.Results, s.results = append(b.Results, s.results[0]), s.results[1:]
}

func TestUpdateRetriesConflictsButNotWritesInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := &scriptedBackend{results: []kv.Result{
			{Status: kv.Miss},
			{Status: kv.NotStored},
			{Status: kv.OK, Item: kv.Item{CAS: 5}, Siblings: []kv.Item{{CAS: 5}}},
			{Status: kv.InDoubt, Err: context.Canceled},
		}}
		var counts []int
		_, err := New(backend).Update(t.Context(), "k", func(current []Item) (Item, error) {
			counts = append(counts, len(current))
			return Item{}, nil
		})
		if !errors.Is(err, ErrInDoubt) || errors.Is(err, ErrNotApplied) || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want ErrInDoubt", err)
		}
		if !slices.Equal(counts, []int{0, 2}) {
			t.Errorf("the function received %v items, want 0 and then 2", counts)
		}
		if add, cas := backend.ops[1], backend.ops[3]; add.Kind != kv.Add || !cas.Compare || cas.CAS != 5 {
			t.Errorf("the writes were %+v and %+v, want an add and a compare-and-swap", add, cas)
		}
	})
}
