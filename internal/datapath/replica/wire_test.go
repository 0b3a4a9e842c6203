package replica

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

func calls() []*Call {
	return []*Call{
		{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), Access: 5},
		{Epoch: 3, Bucket: 9, Hash: 77, Key: []byte("k"), NoValue: true},
		{Epoch: 3, Bucket: 9, Hash: 77, Key: bytes.Repeat([]byte("k"), kv.MaxKeyLen), Ballot: 8, NextBallot: 9, Reserved: true},
		{Epoch: 3, Key: []byte("k"), Ballot: 8, NextBallot: 9, ValueOf: Version{7, 2}, Item: kv.Item{CAS: 7}},
		{Epoch: 3, Bucket: 65535, Hash: 77, Key: []byte("k"), Ballot: 8, NextBallot: 9, Fetched: true, Accessed: 12,
			Item: kv.Item{Value: []byte("value"), Flags: 4, Expiry: -1, CAS: 99, Stale: true, Won: true}},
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
	record := store.Record{Ballot: 8, Promise: 9, Item: kv.Item{CAS: 7, Value: []byte("value")}, CausalMeta: []byte{1}}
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
	record := store.Record{Ballot: 8, Promise: 9, Item: kv.Item{CAS: 7}, CausalMeta: []byte{1}}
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
		Ballot: 7, Promise: 8, Epoch: 2, Item: kv.Item{Value: []byte("value"), Flags: 4, Expiry: 6, CAS: 7, Won: true},
	}}
	tombstone := store.ReadResult{Record: store.Record{Ballot: 7, Promise: 7, Epoch: 2, Tombstone: true}}
	for _, sent := range []*Call{
		{Status: OK, HighestBallot: 8, Found: found},
		{Status: OK, HighestBallot: 8, Found: tombstone},
		{Status: OK, HighestBallot: 8},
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
		got.copyValue()
		clear(b) // The network reuses its buffer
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
	low, last := kv.MakeBallot(1<<46, 1), kv.MakeBallot(register.MaxCounter, 1)
	for _, high := range []kv.Ballot{kv.MakeBallot(register.MaxCounter+1, 1), ^kv.Ballot(0)} {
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

var singleMessages = []msgType{msgRead, msgPrepare, msgAccept, msgMerge, msgFetch}

func TestAcceptCarriesPatchInPlaceOfValue(t *testing.T) {
	sent := &Call{Key: []byte("k"), Ballot: 8, Item: kv.Item{CAS: 7, Value: []byte("v")}, Patch: []byte("p")}
	got := new(Call)
	if _, err := readRequest(appendRequest(nil, msgAccept, sent), got); err == nil {
		t.Error("a patch without a base is valid")
	}
	sent.ValueOf = Version{7, 2}
	_, err := readRequest(appendRequest(nil, msgAccept, sent), got)
	if sent.Item.Value = nil; err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("got %+v and %v", got, err)
	}
}

// flagsOffset is the position of the flags in a request.
const flagsOffset = 15

// A call can have stale fields from an earlier use, and a later release can set other flags. A request has exactly
// the fields of its type.
func TestRequestHasOnlyFieldsOfItsType(t *testing.T) {
	key, item, valueOf := []byte("k"), kv.Item{CAS: 7, Value: []byte("v")}, Version{7, 2}
	args := &CausalArgs{
		Record: encode(causalWrite(1, 5, "v")), Reason: causal.MergeRepair, Relaxed: true,
		Watermark: kv.Watermark{Counter: 3, Seat: 2},
	}
	full := &Call{
		Key: key, NoValue: true, Reserved: true, IsNewKey: true, Fetched: true, ValueOf: valueOf,
		Access: 5, Accessed: 6, Ballot: 8, NextBallot: 9, Item: item, Causal: args,
	}
	for msg, want := range map[msgType]*Call{
		msgRead:    {NoValue: true, Access: 5, ValueOf: valueOf},
		msgFetch:   {NoValue: true, Access: 5},
		msgPrepare: {NoValue: true, Reserved: true, IsNewKey: true, ValueOf: valueOf, Ballot: 8},
		msgMerge:   {NoValue: true, ValueOf: valueOf, Causal: args},
		msgAccept: {
			Reserved: true, IsNewKey: true, Fetched: true, ValueOf: valueOf, Accessed: 6,
			Ballot: 8, NextBallot: 9, Item: item,
		},
	} {
		want.Key = key
		request := appendRequest(nil, msg, full)
		if flags := appendRequest(nil, msg, want)[flagsOffset]; request[flagsOffset] != flags {
			t.Errorf("type %d: got the flags %08b, want %08b", msg, request[flagsOffset], flags)
		}
		for _, request[flagsOffset] = range []byte{request[flagsOffset], 0xff} {
			got := new(Call)
			if _, err := readRequest(request, got); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("type %d: %v\n got %+v\nwant %+v", msg, err, got, want)
			}
		}
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	encodeWith := func(msg msgType, change func(*Call)) []byte {
		c := &Call{Key: []byte("k"), Ballot: 8, Causal: &CausalArgs{Record: encode(causalWrite(1, 5, "v"))}}
		change(c)
		return appendRequest(nil, msg, c)
	}
	valid := func(msg msgType) []byte { return encodeWith(msg, func(*Call) {}) }
	replace := func(request []byte, offset int, with byte) []byte {
		request[(len(request)+offset)%len(request)] = with
		return request
	}
	const itemFlags, valueOfBallot = -21, -20 // From the end of a request
	withValueOf := encodeWith(msgPrepare, func(c *Call) { c.ValueOf.Ballot = 1 })
	tooHigh := encode(causalWrite(1, register.MaxCounter+1, "v"))
	invalid := map[string][]byte{
		"type 0":                 replace(valid(msgRead), 0, 0),
		"unknown type":           replace(valid(msgRead), 0, 99),
		"empty key":              encodeWith(msgRead, func(c *Call) { c.Key = nil }),
		"long key":               encodeWith(msgRead, func(c *Call) { c.Key = make([]byte, kv.MaxKeyLen+1) }),
		"prepare without ballot": encodeWith(msgPrepare, func(c *Call) { c.Ballot = 0 }),
		"accept without ballot":  encodeWith(msgAccept, func(c *Call) { c.Ballot = 0 }),
		"value of no version":    replace(withValueOf, valueOfBallot, 0),
		"tombstone with value":   encodeWith(msgAccept, func(c *Call) { c.Item.Value = []byte("v") }),
		"item without CAS":       replace(valid(msgAccept), itemFlags, itemExists),
		"unknown reason":         encodeWith(msgMerge, func(c *Call) { c.Causal.Reason = causal.MergeRepair + 1 }),
		"merge of strong record": encodeWith(msgMerge, func(c *Call) { c.Causal.Record = strongRecord(5, "v") }),
		"merge of high ballot":   encodeWith(msgMerge, func(c *Call) { c.Causal.Record = tooHigh }),
	}
	for name, request := range invalid {
		if _, err := readRequest(request, new(Call)); err == nil {
			t.Errorf("%s: the request was accepted", name)
		}
	}
	for _, msg := range singleMessages {
		request := append(valid(msg), 0)
		for n := range len(request) + 1 {
			if _, err := readRequest(request[:n], new(Call)); (err == nil) != (n == len(request)-1) {
				t.Errorf("type %d with %d of %d bytes: got %v", msg, n, len(request)-1, err)
			}
		}
	}
}

// A truncated response is rejected, unless it has only lost part of a value, or a whole always-writable record.
func TestInvalidResponsesAreRejected(t *testing.T) {
	newCall := func() *Call { return &Call{Key: []byte("k"), Causal: new(CausalArgs)} }
	for _, msg := range singleMessages {
		sent := newCall()
		sent.Status = OK
		withoutRecord := len(appendResponse(nil, msg, sent))
		sent.Found.Record = strongRecord(5, "")
		if msg == msgFetch {
			sent.Found.Record = encode(causalWrite(1, 5, "v"))
			sent.Found.CausalMetaLen = len(sent.Found.Record.CausalMeta)
		}
		response := appendResponse(nil, msg, sent)
		for n := range len(response) + 1 {
			err := readResponse(response[:n], msg, newCall())
			if (err == nil) != (n == len(response) || n == withoutRecord) {
				t.Errorf("type %d with %d of %d bytes: got %v", msg, n, len(response), err)
			}
		}
		for _, status := range []Status{Pending, Unknown + 1} {
			response[0] = byte(status)
			if readResponse(response, msg, newCall()) == nil {
				t.Errorf("type %d: status %d was accepted", msg, status)
			}
		}
	}
	accepted := &Call{Status: OK}
	merge, accept := appendResponse(nil, msgMerge, accepted), appendResponse(nil, msgAccept, accepted)
	if !bytes.Equal(merge, accept) {
		t.Errorf("the response to a merge is %x, and that to an accept %x", merge, accept)
	}
}

// The sender acts on these errors, so they keep their identity. A long text is cut.
func TestResponseKeepsKindOfError(t *testing.T) {
	kinds := []error{store.ErrFull, store.ErrCorrupt, ErrValueMissing, ErrTooManySiblings}
	for _, sent := range append(slices.Clone(kinds), errors.New(strings.Repeat("x", maxErrorText+1))) {
		got := new(Call)
		response := appendResponse(nil, msgMerge, &Call{Status: Failed, Err: sent})
		if err := readResponse(response, msgMerge, got); err != nil || got.Err == nil {
			t.Fatalf("sent %v: got %v and %v", sent, got.Err, err)
		}
		for _, kind := range kinds {
			if errors.Is(got.Err, kind) != errors.Is(sent, kind) || len(got.Err.Error()) > maxErrorText {
				t.Errorf("sent %v, got %v", sent, got.Err)
			}
		}
	}
}
