package limits

import (
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

func TestNamespaceIsFullUntilWritesFit(t *testing.T) {
	top := topology.New(1, testBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top, err := top.UpdateNamespace([]byte("n:"), topology.NamespaceUpdate{MaxBytes: new(int64(10 << 20))}, 0)
	if err == nil {
		err = top.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	var used int64
	l := New(Config{
		Self: 1, Topology: func() *topology.View { return &top.View }, Engine: fixedStatsStore{},
		NamespaceBytes: func([]byte) replica.LocalBytes {
			return replica.LocalBytes{Bytes: used, Buckets: testBuckets}
		},
	})
	limits := &namespaceLimits{Limiter: l, top: &top.View, ns: top.Namespace([]byte("n:"))}
	admit := func(bytes int) error { return limits.AdmitGrowth([]byte("n:k"), bytes) }
	for _, step := range []struct {
		name   string
		used   int64
		act    func()
		isFull bool
	}{
		{"a rejection that is retried", 8 << 20, func() { _ = admit(3 << 20) }, false},
		{"a failed write", 8 << 20, func() { l.recordFailure(&top.View, admit(3<<20)) }, true},
		{"an earlier write has landed", 9 << 20, func() {}, true},
		{"keys were deleted", 7 << 20, func() {}, false},
		{"other nodes have added keys", 8 << 20, func() {}, false},
		{"another failed write", 8 << 20, func() { l.recordFailure(&top.View, admit(3<<20)) }, true},
		{"a smaller write", 8 << 20, func() { _ = admit(1) }, false},
		{"a value beyond the limit", 8 << 20, func() { l.recordFailure(&top.View, admit(11<<20)) }, false},
		{"no byte fits", 10 << 20, func() {}, true},
	} {
		used = step.used
		step.act()
		if got := l.ListFullNamespaces(); (got != nil) != step.isFull {
			t.Errorf("%s: got %q", step.name, got)
		}
	}
}
