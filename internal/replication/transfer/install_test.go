package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// A record round-trips except for its promise, with 20 bytes of overhead. A truncated or corrupt
// message is rejected.
func TestRecordEncoding(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	space := top.Space()
	ballot := kv.MakeBallot(9, 3)
	records := []store.Record{
		{Ballot: ballot, Promise: ballot.Heir(), Epoch: 4, Item: kv.Item{Value: []byte("value"), CAS: uint64(ballot)}},
		{Ballot: ballot, Promise: ballot, Epoch: 4, Tombstone: true},
		{Ballot: ballot, Promise: ballot, Epoch: 5, Item: kv.Item{Value: bytes.Repeat([]byte("v"), 300), CAS: 7, Flags: 8, Expiry: 9}},
	}
	var message []byte
	for i, rec := range records {
		message = appendRecord(message, &store.Entry{Key: fmt.Append(nil, "key", i), Record: rec})
		if i == 0 && len(message) != len("key0")+len("value")+20 {
			t.Errorf("%d bytes", len(message))
		}
	}
	message = slices.Concat(wire.AppendU32(nil, uint32(len(records))), message)
	got, err := readRecords(wire.NewReader(message), space, 0)
	if err != nil || len(got) != len(records) {
		t.Fatal(len(got), err)
	}
	for i, x := range got {
		want := records[i]
		want.Promise = want.Ballot
		key := fmt.Append(nil, "key", i)
		if string(x.Key) != string(key) || x.Hash != space.Hash(key) || fmt.Sprint(x.Record) != fmt.Sprint(want) {
			t.Errorf("%q %x: got %+v, want %+v", x.Key, x.Hash, x.Record, want)
		}
	}
	for n := range message {
		if _, err := readRecords(wire.NewReader(message[:n]), space, 0); !errors.Is(err, wire.ErrMalformed) &&
			!errors.Is(err, store.ErrCorrupt) {
			t.Fatalf("truncated to %d bytes: %v", n, err)
		}
		corrupt := slices.Clone(message)
		corrupt[n] ^= 4
		if _, err := readRecords(wire.NewReader(corrupt), space, 0); err == nil {
			t.Fatalf("accepted a message with byte %d corrupted", n)
		}
	}
	if _, err := readRecords(wire.NewReader(message), space, 1); !errors.Is(err, wire.ErrMalformed) {
		t.Errorf("records of another bucket: %v", err)
	}
}

func TestTransferRejectsLevelAboveMax(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	r := Migrator{Client: &bucketrpc.Client{Topology: func() *topology.Topology { return &top }}}
	for _, level := range []byte{maxLevel + 1, noDigests - 1} {
		if _, err := r.handleTransfer(wire.NewReader(wire.AppendU32([]byte{level}, 0)), 0, 1); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

func TestRecordWithBallotOutOfRangeIsRejected(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for ballot, valid := range map[kv.Ballot]bool{
		kv.MakeBallot(sweep.MaxPurgedCounter, 1): true,
		kv.MakeBallot(1<<48-1, 1):                false,
	} {
		message := appendRecord(wire.AppendU32(nil, 1), &store.Entry{Key: []byte("key"), Record: store.Record{Ballot: ballot, Tombstone: true, Epoch: 1}})
		if _, err := readRecords(wire.NewReader(message), top.Space(), 0); (err == nil) != valid {
			t.Errorf("ballot %v: %v", ballot, err)
		}
	}
}

// A response must have all digests of a level that is no deeper than the requested one.
func TestDigestsMustMatchRequest(t *testing.T) {
	for name, tc := range map[string]struct {
		message []byte
		isValid bool
	}{
		"requested level": {appendDigests(nil, 2, make([]uint64, 4)), true},
		"coarser":         {appendDigests(nil, 1, make([]uint64, 2)), true},
		"none":            {[]byte{noDigests}, true},
		"deeper":          {appendDigests(nil, 3, make([]uint64, 8)), false},
		"too few":         {appendDigests(nil, 2, make([]uint64, 3)), false},
		"extra byte":      {append(appendDigests(nil, 2, make([]uint64, 4)), 0), false},
		"only a level":    {[]byte{2}, false},
		"none, and more":  {[]byte{noDigests, 0}, false},
	} {
		digests := newReplicaDigests(1, &topology.Route{Members: []kv.NodeID{1, 2}}, 2)
		if err := digests.readMember(1, wire.NewReader(tc.message)); errors.Is(err, wire.ErrMalformed) == tc.isValid {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}
