package eventual

import (
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/store"
)

// The head of such a record may be a flushed sibling.
func TestReadOfUndecodableSiblingsFails(t *testing.T) {
	c := newCluster(t, 3, 1, 1)
	var record causal.Record
	for seat := range unkai.Seat(2) {
		dot := unkai.MakeBallot(unkai.Stride, seat+1)
		record.Versions = append(record.Versions, causal.Version{Dot: dot, ValueDot: dot, Item: unkai.Item{CAS: uint64(dot)}})
	}
	stored, _ := store.EncodeCausal(&record, nil)
	stored.CausalMeta = stored.CausalMeta[:len(stored.CausalMeta)-1]

	var result unkai.Result
	read := newOpState(&batch{coord: c.nodes[0].Coordinator, top: c.nodes[0].cfg.Topology(), client: new(unkai.Batch)})
	read.startOp(&unkai.Op{Key: []byte("key")}, &result)
	read.setReadResult(&request{Found: store.ReadResult{Record: stored, CausalMetaLen: len(stored.CausalMeta)}})
	if read.setFinalStatus(); result.Status != unkai.Failed {
		t.Errorf("got %+v, want a failure", result)
	}
}
