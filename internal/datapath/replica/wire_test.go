package replica

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

func calls() []*Call {
	return []*Call{
		{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), Access: 5},
		{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), NoValue: true},
		{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), NoValue: true, WantLineage: true},
		{Epoch: 3, Bucket: 9, Hash: 77, Key: bytes.Repeat([]byte("k"), unkai.MaxKeyLen), Ballot: 8, NextBallot: 9, Reserved: true},
		{Epoch: 3, Key: []byte("k"), Ballot: 8, NextBallot: 9, ValueOf: Version{7, 2}, Item: unkai.Item{CAS: 7}},
		{Epoch: 3, Bucket: 65535, Hash: 77, Key: []byte("k"), Ballot: 8, NextBallot: 9, Fetched: true, Accessed: 12,
			Item: unkai.Item{Value: []byte("value"), Flags: 4, Expiry: -1, CAS: 99, Stale: true, Won: true}},
	}
}

func TestRequestRoundTrip(t *testing.T) {
	for i, want := range calls() {
		for _, a := range []msgType{msgRead, msgPrepare, msgAccept} {
			if (want.Ballot == 0) != (a == msgRead) {
				continue
			}
			sent := want
			if a == msgPrepare {
				sent = &Call{Epoch: want.Epoch, Bucket: want.Bucket, Hash: want.Hash, Key: want.Key, Ballot: want.Ballot, Reserved: want.Reserved, ValueOf: want.ValueOf}
			}
			got := new(Call)
			b := appendRequest(nil, a, sent)
			if back, err := readRequest(b, got); err != nil || back != a || !reflect.DeepEqual(sent, got) {
				t.Errorf("%d: %v, type %d\nsent %+v\n got %+v", i, err, back, sent, got)
			}
			for n := range b {
				if _, err := readRequest(b[:n], new(Call)); err == nil && a != msgAccept {
					t.Errorf("%d: a request truncated to %d of %d bytes was accepted", i, n, len(b))
				}
			}
		}
	}
}

func TestMergeNamesOmittedValue(t *testing.T) {
	unchanged := Version{7, 2}
	record := store.Record{Ballot: 8, Promise: 9, Item: unkai.Item{CAS: 7, Value: []byte("value")}, CausalMeta: []byte{1}}
	sent := &Call{Key: []byte("k"), Causal: &CausalArgs{Record: record}}
	sent.OmitValue(unchanged)
	got := new(Call)
	if _, err := readRequest(appendRequest(nil, msgMerge, sent), got); err != nil {
		t.Fatal(err)
	}
	if r := got.Causal.Record; got.ValueOf != unchanged || r.Ballot != record.Ballot || len(r.Item.Value) > 0 {
		t.Errorf("got %+v with the value of %v", r, got.ValueOf)
	}
}

// A merge reads the local record with Call.Access, so it must not inherit the time of an earlier get.
func TestPooledCallForgetsAccessTime(t *testing.T) {
	get := &Call{Key: []byte("a"), Access: 5}
	record := store.Record{Ballot: 8, Promise: 9, Item: unkai.Item{CAS: 7}, CausalMeta: []byte{1}}
	merge := &Call{Key: []byte("b"), Causal: &CausalArgs{Record: record}}
	pooled := new(Call)
	if _, err := readRequest(appendRequest(nil, msgRead, get), pooled); err != nil {
		t.Fatal(err)
	}
	pooled.Reset()
	if _, err := readRequest(appendRequest(nil, msgMerge, merge), pooled); err != nil {
		t.Fatal(err)
	}
	if pooled.Access != store.NoAccess {
		t.Errorf("the merge has the access time %d", pooled.Access)
	}
}

func TestResponseRoundTrip(t *testing.T) {
	found := store.ReadResult{Fetched: true, LastAccess: 5, ValueLen: 5, Record: store.Record{
		Ballot: 7, Promise: 8, Epoch: 2, Item: unkai.Item{Value: []byte("value"), Flags: 4, Expiry: 6, CAS: 7, Won: true},
	}}
	tombstone := store.ReadResult{Record: store.Record{Ballot: 7, Promise: 7, Epoch: 2, Tombstone: true}}
	for _, sent := range []*Call{
		{Status: OK, HighestBallot: 8, Found: found},
		{Status: OK, HighestBallot: 8, Found: tombstone},
		{Status: OK, HighestBallot: 8},
		{Status: OK, HighestBallot: 8, Found: found, WantLineage: true},
		{Status: Rejected, HighestBallot: 88},
		{Status: Fenced, Epoch: 12},
		{Status: Failed, Err: errors.New("no")},
		{Status: Unknown, Err: store.ErrFailed},
		{Status: Failed, Err: store.ErrFull},
		{Status: Failed, Err: ErrValueMissing},
	} {
		got := new(Call)
		b := appendResponse(nil, msgRead, sent)
		if err := readResponse(b, msgRead, got); err != nil {
			t.Errorf("%+v: %v", sent, err)
			continue
		}
		if got.Status != sent.Status || got.HighestBallot != sent.HighestBallot || got.Epoch != sent.Epoch || !reflect.DeepEqual(got.Found, sent.Found) {
			t.Errorf("sent %+v\n got %+v", sent, got)
		}
		if (got.Err == nil) != (sent.Err == nil) || sent.Err != nil && got.Err.Error() != sent.Err.Error() ||
			errors.Is(got.Err, ErrValueMissing) != errors.Is(sent.Err, ErrValueMissing) ||
			errors.Is(got.Err, store.ErrFull) != errors.Is(sent.Err, store.ErrFull) {
			t.Errorf("sent %v, got %v", sent.Err, got.Err)
		}
	}
}

// Requests and responses with out-of-range ballots are rejected, and the ballot does not remain in
// a reused Call.
func TestOutOfRangeBallotsAreRejected(t *testing.T) {
	low, last := unkai.MakeBallot(1<<46, 1), unkai.MakeBallot(register.MaxCounter, 1)
	for _, high := range []unkai.Ballot{unkai.MakeBallot(register.MaxCounter+1, 1), ^unkai.Ballot(0)} {
		used := new(Call)
		for _, q := range []*struct {
			msg  msgType
			call Call
		}{
			{msgPrepare, Call{Key: []byte("k"), Ballot: high}},
			{msgAccept, Call{Key: []byte("k"), Ballot: high, NextBallot: high}},
			{msgAccept, Call{Key: []byte("k"), Ballot: low, NextBallot: high}},
		} {
			if _, err := readRequest(appendRequest(nil, q.msg, &q.call), used); !errors.Is(err, errTooHigh) || used.Ballot != 0 || used.NextBallot != 0 {
				t.Errorf("request %d with %v, %v: %v", q.msg, q.call.Ballot, q.call.NextBallot, err)
			}
		}
		for _, a := range []*Call{
			{Status: Rejected, HighestBallot: high},
			{Status: OK, Found: store.ReadResult{Record: store.Record{Ballot: low, Promise: high}}},
			{Status: OK, Found: store.ReadResult{Record: store.Record{Ballot: high, Promise: low}}},
			{Status: OK, MinBallot: high},
		} {
			if err := readResponse(appendResponse(nil, msgPrepare, a), msgPrepare, used); !errors.Is(err, errTooHigh) || used.HighestBallot != 0 || used.MinBallot != 0 {
				t.Errorf("response %+v, %v, %v: %v", a.Found.Record, a.HighestBallot, a.MinBallot, err)
			}
		}
	}
	q := Call{Key: []byte("k"), Ballot: last, NextBallot: last}
	if _, err := readRequest(appendRequest(nil, msgAccept, &q), new(Call)); err != nil {
		t.Error(err)
	}
}

func FuzzMessages(f *testing.F) {
	for _, c := range calls() {
		for _, a := range []msgType{msgRead, msgPrepare, msgAccept} {
			f.Add(appendRequest(nil, a, c))
			c.Status = OK
			f.Add(appendResponse(nil, a, c))
		}
	}
	// A read with every flag set. Flags that do not apply must be ignored.
	f.Add([]byte("\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\x00\x00\x00\x00\x01k"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c := new(Call)
		if a, err := readRequest(b, c); err == nil {
			again := new(Call)
			if _, err := readRequest(appendRequest(nil, a, c), again); err != nil || !reflect.DeepEqual(c, again) {
				t.Errorf("%+v became %+v (%v)", c, again, err)
			}
		}
		for _, a := range []msgType{msgRead, msgPrepare, msgAccept} {
			c := new(Call)
			if err := readResponse(b, a, c); err == nil && (c.Status < OK || c.Status > Unknown) {
				t.Errorf("status %d", c.Status)
			}
		}
	})
}
