package replica

import (
	"encoding/hex"
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Replica messages must match those of earlier releases byte for byte.
func TestWireFormatIsStable(t *testing.T) {
	item := kv.Item{Value: []byte("value"), Flags: 4, Expiry: -1, CAS: 99, Stale: true, Won: true}
	for _, test := range []struct {
		a    msgType
		c    *Call
		want string
	}{
		{msgRead, &Call{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), Access: 5, NoValue: true},
			"010300000009004d000000000000000105000000016b"},
		{msgPrepare, &Call{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), Ballot: 8},
			"020300000009004d000000000000000000000000016b0800000000000000"},
		{msgAccept, &Call{Epoch: 3, Bucket: 65535, Hash: 77, Key: []byte("key"), Ballot: 8, NextBallot: 9, Fetched: true, Accessed: 12, Item: item},
			"0303000000ffff4d00000000000000020c000000036b65790800000000000000090000000000000007630000000000000004000000ffffffffffffffff76616c7565"},
	} {
		if got := hex.EncodeToString(appendRequest(nil, test.a, test.c)); got != test.want {
			t.Errorf("request %d: got %s, want %s", test.a, got, test.want)
		}
	}
	found := store.ReadResult{Fetched: true, LastAccess: 5, ValueLen: 5, Record: store.Record{Ballot: 7, Promise: 8, Epoch: 2, Item: item}}
	tombstone := store.ReadResult{Record: store.Record{Ballot: 7, Promise: 7, Epoch: 2, Tombstone: true}}
	for _, test := range []struct {
		a    msgType
		c    *Call
		want string
	}{
		{msgRead, &Call{Status: OK, HighestBallot: 8, Found: found},
			"01000000000800000000000000020500000005000000070000000000000008000000000000000200000007630000000000000004000000ffffffffffffffff76616c7565"},
		{msgPrepare, &Call{Status: OK, HighestBallot: 8, Found: tombstone, MinBallot: 6},
			"0100000000080000000000000004000000000000000007000000000000000700000000000000020000000600000000000000000000000000000000000000000000000000000000"},
		{msgAccept, &Call{Status: OK, HighestBallot: 8},
			"0100000000080000000000000000"},
		{msgAccept, &Call{Status: Rejected, HighestBallot: 88},
			"0200000000580000000000000000"},
		{msgPrepare, &Call{Status: Fenced, Epoch: 12},
			"030c000000000000000000000000"},
		{msgAccept, &Call{Status: Unknown, Err: errors.New("no")},
			"05000000000000000000000000006e6f"},
		{msgAccept, &Call{Status: Failed, Err: store.ErrFull},
			"040000000000000000000000000873746f72652069732066756c6c"},
	} {
		if got := hex.EncodeToString(appendResponse(nil, test.a, test.c)); got != test.want {
			t.Errorf("response %d: got %s, want %s", test.a, got, test.want)
		}
	}
}
