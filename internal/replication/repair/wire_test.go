package repair

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

func TestEntryWithBallotOutOfRangeIsRejected(t *testing.T) {
	space, key := ring.NewSpace(7, 16), []byte("key")
	hash := space.Hash(key)
	for ballot, valid := range map[kv.Ballot]bool{
		kv.MakeBallot(1, 1):                      true,
		kv.MakeBallot(sweep.MaxPurgedCounter, 1): true,
		kv.MakeBallot(1<<48-1, 1):                false,
	} {
		in := wire.NewReader(appendEntry(nil, &entry{hash: hash, key: key, record: store.Record{Ballot: ballot, Tombstone: true, Epoch: 1}}))
		if _, err := readEntry(in, space, space.Bucket(hash)); (err == nil) != valid {
			t.Errorf("ballot %v: %v", ballot, err)
		}
	}
}
