package eventual

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// The head of such a record may be a flushed sibling.
func TestReadOfUndecodableSiblingsFails(t *testing.T) {
	c := newCluster(t, 3, 1, 1)
	var record causal.Record
	for seat := range kv.Seat(2) {
		dot := kv.MakeBallot(kv.Stride, seat+1)
		record.Versions = append(record.Versions, causal.Version{Dot: dot, ValueDot: dot, Item: kv.Item{CAS: uint64(dot)}})
	}
	stored, _ := store.EncodeCausal(&record, nil)
	stored.CausalMeta = stored.CausalMeta[:len(stored.CausalMeta)-1]

	var result kv.Result
	read := newOpState(&batch{coord: c.nodes[0].Coordinator, top: c.nodes[0].cfg.Topology(), client: new(kv.Batch)})
	read.startOp(&kv.Op{Key: []byte("key")}, &result)
	read.setReadResult(&request{Found: store.ReadResult{Record: stored, CausalMetaLen: len(stored.CausalMeta)}})
	if read.setFinalStatus(); result.Status != kv.Failed {
		t.Errorf("got %+v, want a failure", result)
	}
}
