package replica_test

import (
	"testing"

	"unkai/internal/datapath/replica"
)

func TestRepeatedAcceptSchedulesNoScan(t *testing.T) {
	h := open(t)
	flushed := h.top.Load().Flush()
	if err := flushed.Seal(); err != nil {
		t.Fatal(err)
	}
	h.top.Store(&flushed)
	s := h.sweeper(0, true, nil)
	if err := s.Sweep(t.Context(), h.accept(t, "k", "v", ballot(5), 0).Bucket); err != nil {
		t.Fatal(err)
	}
	before := s.Backlog().Scans
	if c := h.accept(t, "k", "v", ballot(5), 0); c.Status != replica.OK || s.Backlog().Scans != before {
		t.Errorf("status %d, and %d more scans", c.Status, s.Backlog().Scans-before)
	}
}
