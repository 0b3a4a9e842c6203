package router

import (
	"errors"
	"reflect"
	"testing"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/store"
)

func everyOp() []kv.Op {
	return []kv.Op{
		{Key: []byte("k")},
		{Kind: kv.Get, Key: []byte("k"), Meta: true, NoValue: true, NoBump: true, Retouch: true, Expiry: 5, Recache: 9, RecacheLast: true, Vivify: true, VivifyExpiry: -3},
		{Kind: kv.Set, Key: []byte("k"), Value: []byte("v"), Flags: 1 << 31, Compare: true, CAS: ^uint64(0), NewCAS: 7, Invalidate: true},
		{Kind: kv.Set, Key: []byte("k"), Value: []byte("v"), Attempt: 1<<63 | 2},
		{Kind: kv.Increment, Key: []byte("k"), Delta: ^uint64(0), Initial: 8},
		{Kind: kv.Delete, Key: []byte("k"), DropValue: true, Expiry: -1},
	}
}

func TestOpRoundTrip(t *testing.T) {
	msg := []byte{wireVersion}
	for _, op := range everyOp() {
		msg = appendOp(msg, &op, false, 0)
	}
	var b kv.Batch
	if err := readOps(msg, &b, localClock{}); err != nil || !reflect.DeepEqual(b.Ops, everyOp()) {
		t.Errorf("%v\n%+v", err, b.Ops)
	}
	// Set every field, to catch one that the encoding omits.
	op := kv.Op{}
	v := reflect.ValueOf(&op).Elem()
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Interface, reflect.Struct: // Limits and Placement are local to a process.
		case reflect.Bool:
			f.SetBool(true)
		case reflect.String:
			f.SetString("member")
		case reflect.Slice:
			if f.Type() == reflect.TypeFor[[]kv.Item]() {
				f.Set(reflect.ValueOf([]kv.Item{{Value: []byte("x"), Flags: 3, Expiry: 9}, {Value: []byte("y")}}))
				continue
			}
			f.SetBytes([]byte{byte(i)})
		case reflect.Int64, reflect.Int:
			f.SetInt(int64(i))
		default:
			f.SetUint(uint64(i) % uint64(kv.Kinds))
		}
	}
	op.Until, op.Quota = 0, 0   // Until is local to a process, and only a plain read has a Quota
	op.VivifyExpiry = 0         // ReadExpiry takes its place; everyOp covers it
	op.Delta, op.Initial = 0, 0 // Likewise for KnownBallot and KnownEpoch
	b.Reset()
	if err := readOps(appendOp([]byte{wireVersion}, &op, false, 0), &b, localClock{}); err != nil || !reflect.DeepEqual(b.Ops[0], op) {
		t.Errorf("%v\nsent %+v\n got %+v", err, op, b.Ops)
	}
}

// Messages have no separate fields and statuses for programs.
func TestProgramKeepsItsWireFormat(t *testing.T) {
	op := kv.Op{Kind: kv.Program, Key: []byte("k"), Value: []byte("p"), Quota: 100}
	message := appendOp([]byte{wireVersion}, &op, false, 0)
	if want := "\x01\x0a\x80\x80\x01\x01k\x01p\x00\x00\x00\x00\x00\x00\x00\x00\x64"; string(message) != want {
		t.Errorf("got %q, want %q", message, want)
	}
	var b kv.Batch
	if err := readOps(message, &b, localClock{}); err != nil || !reflect.DeepEqual(b.Ops[0], op) {
		t.Errorf("got %+v, %v", b.Ops, err)
	}
	for _, c := range []struct{ result, encoded kv.Result }{
		{coordinator.DeferredResult(9), kv.Result{Status: kv.TooLarge, Size: 9}},
		{kv.Result{Status: kv.CannotRun, NodeWithoutScripts: 7}, kv.Result{Status: kv.NotStored, Number: 7}},
	} {
		var got kv.Result
		response := new(Server).appendResults(nil, &kv.Batch{Ops: []kv.Op{op}, Results: []kv.Result{c.result}})
		readResult(wire.NewReader(response[1:]), &got)
		if !reflect.DeepEqual(got, c.encoded) {
			t.Errorf("%+v is encoded as %+v", c.result, got)
		}
		decodeProgramOutcome(&got)
		if !reflect.DeepEqual(got, c.result) {
			t.Errorf("%+v is decoded as %+v", c.result, got)
		}
	}
}

func TestOnlyOperationsThatLoadAValueHaveAQuota(t *testing.T) {
	for _, op := range []kv.Op{{}, {Retouch: true}, {Kind: kv.Set}} {
		op.Key, op.Quota = []byte("k"), 300
		var b kv.Batch
		err := readOps(appendOp([]byte{wireVersion}, &op, false, 0), &b, localClock{})
		if valid := op.Kind == kv.Get; valid != (err == nil) || valid && b.Ops[0].Quota != op.Quota {
			t.Errorf("%+v: got %+v, %v", op, b.Ops, err)
		}
	}
}

func TestResultRoundTrip(t *testing.T) {
	for _, sent := range []kv.Result{
		{Status: kv.Miss},
		{Status: kv.OK, Item: kv.Item{Value: []byte("v"), Flags: 1, Expiry: 2, CAS: 3, Stale: true, Won: true}, Size: 4, ExpiryBefore: -5,
			Number: 6, Created: true, Won: true, WonBefore: true, Fetched: true, Flushed: true, HasKnownValue: true, Accessed: 7},
	} {
		r := wire.NewReader(appendResult(nil, &sent, 0))
		var got kv.Result
		if readResult(r, &got); r.Failed() || r.Len() > 0 || !reflect.DeepEqual(sent, got) {
			t.Errorf("sent %+v\n got %+v", sent, got)
		}
	}
	for _, err := range []error{errors.New("no"), store.ErrFull, coordinator.ErrNotReplica, coordinator.ErrNeedsCoordinator, coordinator.ErrTooFewReplicas, admission.ErrOverloaded, hashtag.ErrTooLarge} {
		sent := kv.Result{Status: kv.Failed, Err: err}
		r := wire.NewReader(appendResult(nil, &sent, 0))
		var got kv.Result
		readResult(r, &got)
		for _, target := range []error{store.ErrFull, coordinator.ErrNotReplica, coordinator.ErrNeedsCoordinator, coordinator.ErrTooFewReplicas, admission.ErrOverloaded, hashtag.ErrTooLarge} {
			if errors.Is(got.Err, target) != errors.Is(err, target) {
				t.Errorf("%v became %v", err, got.Err)
			}
		}
		var text interface{ MemcacheText() string }
		if errors.As(got.Err, &text) != errors.Is(err, store.ErrFull) {
			t.Errorf("%v: only ErrFull should have a MemcacheText", err)
		}
	}
}

func FuzzOperations(f *testing.F) {
	for _, op := range everyOp() {
		f.Add(appendOp([]byte{wireVersion}, &op, false, 0))
	}
	f.Add(appendResult(nil, &kv.Result{Status: kv.OK, Item: kv.Item{Value: []byte("v")}}, 0))
	f.Fuzz(func(t *testing.T, msg []byte) {
		var b kv.Batch
		if readOps(msg, &b, localClock{}) == nil {
			again := []byte{wireVersion}
			for i := range b.Ops {
				b.Ops[i].Until = 0 // Local to a process
				again = appendOp(again, &b.Ops[i], false, 0)
			}
			var c kv.Batch
			if err := readOps(again, &c, localClock{}); err != nil || !reflect.DeepEqual(b.Ops, c.Ops) {
				t.Errorf("%+v became %+v (%v)", b.Ops, c.Ops, err)
			}
		}
		r := wire.NewReader(msg)
		var res kv.Result
		readResult(r, &res)
	})
}

// A node of 0.9.0 rejects a whole request if such a get has a quota.
func TestGetThatWritesAndReturnsNoValueHasNoQuota(t *testing.T) {
	for _, op := range []kv.Op{{Vivify: true}, {Recache: 1}, {Retouch: true}} {
		op.NoValue = true
		if loadsValue(&op) {
			t.Errorf("%+v would get a quota", op)
		}
	}
}
