package recovery

import (
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

func TestCompareStrong(t *testing.T) {
	unique := func(n uint64) uint64 { return uint64(unkai.MakeBallot(n*unkai.Stride, 1)) }
	recovered := topology.Recovery{CAS: uint64(unkai.MakeBallot(9*unkai.Stride, 0)), CASEpoch: 2}
	for name, c := range map[string]struct {
		recovery topology.Recovery
		epoch    unkai.Epoch
		stored   unkai.Item
		backup   uint64
		want     api.KeyState
	}{
		"newer backup":                {recovered, 1, unkai.Item{CAS: unique(2)}, unique(3), api.KeyOutdated},
		"older backup":                {recovered, 1, unkai.Item{CAS: unique(2)}, unique(1), api.KeyCurrent},
		"written since":               {recovered, 2, unkai.Item{CAS: unique(10)}, unique(11), api.KeyCurrent},
		"touched since":               {recovered, 2, unkai.Item{CAS: recovered.CAS}, unique(3), api.KeyDifferent},
		"backup without uniques":      {recovered, 1, unkai.Item{CAS: unique(2)}, 0, api.KeyDifferent},
		"equal values":                {recovered, 1, unkai.Item{CAS: unique(2), Value: []byte("saved")}, 0, api.KeyCurrent},
		"a client's unique":           {recovered, 1, unkai.Item{CAS: 7}, unique(3), api.KeyDifferent},
		"expired":                     {recovered, 1, unkai.Item{CAS: unique(2), Expiry: 1}, unique(2), api.KeyMissing},
		"given up without a recovery": {topology.Recovery{}, 1, unkai.Item{CAS: unique(2)}, unique(3), api.KeyDifferent},
	} {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		top.Recovery = c.recovery
		key := api.BackupKey{Key: []byte("key"), CAS: c.backup, Digest: api.DigestItems(unkai.Item{Value: []byte("saved")})}
		if got := compareStrong(&top.View, key, &store.Record{Ballot: 1, Epoch: c.epoch, Item: c.stored}, 5); got.State != c.want {
			t.Errorf("%s: the key is %s, want %s", name, got.State, c.want)
		}
	}
}
