package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// What is sent arrives as it was, but for its promise; around a key and its value there
// are 20 bytes. A message that was cut or spoilt is refused.
func TestSent(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	space := top.Space()
	at := unkai.MakeBallot(9, 3)
	records := []store.Record{
		{Ballot: at, Promise: at.Heir(), Epoch: 4, Item: unkai.Item{Value: []byte("value"), CAS: uint64(at)}},
		{Ballot: at, Promise: at, Epoch: 4, Tombstone: true},
		{Ballot: at, Promise: at, Epoch: 5, Item: unkai.Item{Value: bytes.Repeat([]byte("v"), 300), CAS: 7, Flags: 8, Expiry: 9}},
	}
	var message []byte
	for i, rec := range records {
		message = appendRecord(message, &store.Entry{Key: fmt.Append(nil, "key", i), Record: rec})
		if i == 0 && len(message) != len("key0")+len("value")+20 {
			t.Errorf("%d bytes", len(message))
		}
	}
	message = slices.Concat(wire.AppendU32(nil, uint32(len(records))), message)
	got, err := readRecords(wire.NewReader(message), nil, space, 0)
	if err != nil || len(got) != len(records) {
		t.Fatal(len(got), err)
	}
	for i, x := range got {
		want := records[i]
		want.Promise = want.Ballot
		key := fmt.Append(nil, "key", i)
		if string(x.Key) != string(key) || x.Hash != space.Hash(key) || fmt.Sprint(x.Record) != fmt.Sprint(want) {
			t.Errorf("%q %x %+v, and was %+v", x.Key, x.Hash, x.Record, want)
		}
	}
	for n := range message {
		if _, err := readRecords(wire.NewReader(message[:n]), nil, space, 0); !errors.Is(err, wire.ErrMalformed) && !errors.Is(err, store.ErrCorrupt) {
			t.Fatalf("%d bytes of it: %v", n, err)
		}
		spoilt := slices.Clone(message)
		spoilt[n] ^= 4
		if _, err := readRecords(wire.NewReader(spoilt), nil, space, 0); err == nil {
			t.Fatalf("with byte %d spoilt it is believed", n)
		}
	}
	if _, err := readRecords(wire.NewReader(message), nil, space, 1); !errors.Is(err, wire.ErrMalformed) {
		t.Errorf("records of another bucket: %v", err)
	}
}

// Nobody is told the sums of a deeper level than may be asked for at once.
func TestSumsWithTheLastMessageAreBounded(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	r := Migrator{Client: &bucketrpc.Client{Topology: func() *topology.Topology { return &top }}}
	for _, level := range []byte{maxLevel + 1, noSums - 1} {
		if _, err := r.serveTransfer(wire.NewReader(wire.AppendU32([]byte{level}, 0)), 0, 1); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

// A record with a ballot that no node can come to is not taken from another one.
func TestRecordsOutOfReach(t *testing.T) {
	top := topology.New(42, 1, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for ballot, believed := range map[unkai.Ballot]bool{
		unkai.MakeBallot(replica.MaxPurgedCounter, 1): true,
		unkai.MakeBallot(1<<48-1, 1):                  false,
	} {
		message := appendRecord(wire.AppendU32(nil, 1), &store.Entry{Key: []byte("key"), Record: store.Record{Ballot: ballot, Tombstone: true, Epoch: 1}})
		if _, err := readRecords(wire.NewReader(message), nil, top.Space(), 0); (err == nil) != believed {
			t.Errorf("ballot %v: %v", ballot, err)
		}
	}
}
