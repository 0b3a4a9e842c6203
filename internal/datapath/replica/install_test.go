package replica_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

func (h *harness) install(t *testing.T, key, value string, b kv.Ballot, recordEpoch kv.Epoch) *replica.Call {
	t.Helper()
	c := h.call(key)
	c.Ballot, c.RecordEpoch = b, recordEpoch
	if value != "" {
		c.Item = kv.Item{Value: []byte(value), CAS: uint64(b)}
	}
	if !h.Install(c) {
		t.Fatal("the call did not complete synchronously")
	}
	return c
}

// Install behaves like a delayed Accept.
func TestInstall(t *testing.T) {
	h := open(t)
	flush := h.top.Load().Flush() // epoch 2
	if err := flush.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&flush)
	want := func(key, value string, at kv.Ballot, recordEpoch kv.Epoch) {
		t.Helper()
		c := h.read(t, key)
		if string(c.Buf) != value || c.Found.Record.Ballot != at || c.Found.Record.Epoch != recordEpoch {
			t.Errorf("%s: %q at %v of epoch %d, want %q at %v of epoch %d", key, c.Buf, c.Found.Record.Ballot, c.Found.Record.Epoch, value, at, recordEpoch)
		}
	}
	if c := h.install(t, "k", "a", ballot(5), 2); c.Status != replica.OK || !c.Installed {
		t.Fatalf("%+v", c)
	}
	want("k", "a", ballot(5), 2)
	for _, b := range []uint64{4, 5} {
		if c := h.install(t, "k", "old", ballot(b), 2); c.Status != replica.OK || c.Installed {
			t.Errorf("ballot %d again: %+v", b, c)
		}
	}
	if c := h.install(t, "k", "b", ballot(9), 1); c.Status != replica.OK || c.Installed {
		t.Errorf("a record of a flushed epoch: %+v", c)
	}
	p := h.call("k")
	p.Ballot = ballot(20)
	if h.Prepare(p); p.Status != replica.OK {
		t.Fatalf("%+v", p)
	}
	if c := h.install(t, "k", "b", ballot(19), 2); c.Status != replica.Rejected || c.HighestBallot != ballot(20) {
		t.Errorf("below a promise: %+v", c)
	}
	want("k", "a", ballot(5), 2)
	if c := h.install(t, "k", "c", ballot(20), 2); c.Status != replica.OK || !c.Installed {
		t.Errorf("at the promise: %+v", c)
	}
	if c := h.install(t, "k", "", ballot(21), 2); !c.Installed {
		t.Errorf("a tombstone: %+v", c)
	}
	old := h.call("k")
	old.Epoch, old.Ballot, old.RecordEpoch = 1, ballot(30), 1
	if h.Install(old); old.Status != replica.Fenced {
		t.Errorf("under the bucket's old epoch: %+v", old)
	}
}

// A record from an earlier epoch never replaces one from a later epoch, whatever its ballot.
func TestInstallFromEarlierEpoch(t *testing.T) {
	h := open(t)
	top := *h.top.Load()
	top.Epoch = 3
	top.ReplicaSets = append(top.ReplicaSets[:0:0], top.ReplicaSets...)
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Epoch = 3
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&top)
	if c := h.install(t, "k", "a", ballot(50), 2); !c.Installed {
		t.Errorf("of an earlier epoch: %+v", c)
	}
	if c := h.install(t, "k", "b", ballot(60), 3); !c.Installed {
		t.Errorf("of this epoch: %+v", c)
	}
	if c := h.install(t, "k", "c", ballot(70), 2); c.Status != replica.OK || c.Installed {
		t.Errorf("of an earlier epoch, with a higher ballot: %+v", c)
	}
	h.install(t, "l", "a", ballot(90), 2)
	if c := h.install(t, "l", "b", ballot(80), 3); c.Status != replica.Rejected {
		t.Errorf("of a later epoch, below what was promised: %+v", c)
	}
}
