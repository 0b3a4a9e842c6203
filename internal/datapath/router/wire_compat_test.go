package router

import (
	"encoding/hex"
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Router messages must match those of earlier releases byte for byte.
func TestWireFormatIsStable(t *testing.T) {
	op := kv.Op{
		Kind: kv.Set, Key: []byte("key"), Value: []byte("value"), Flags: 300, CAS: 1 << 40, NewCAS: 5, Delta: 6, Initial: 7,
		Expiry: -1, VivifyExpiry: 300, Recache: 2, Compare: true, Vivify: true, Retouch: true, RecacheLast: true,
		Invalidate: true, DropValue: true, Meta: true, NoValue: true, NoBump: true,
	}
	if got, want := hex.EncodeToString(appendOp([]byte{wireVersion}, &op, false, 0)), "0102ff03036b65790576616c7565ac0280808080802005060701d80404"; got != want {
		t.Errorf("operation: got %s, want %s", got, want)
	}
	for _, test := range []struct {
		res  kv.Result
		want string
	}{
		{kv.Result{
			Status: kv.OK, Item: kv.Item{Value: []byte("value"), CAS: 1 << 40, Flags: 300, Expiry: -1, Stale: true, Won: true},
			Size: 5, Number: 6, Accessed: 7, ExpiryBefore: 300, Created: true, Won: true, WonBefore: true, Fetched: true,
		}, "013f0576616c7565808080808020ac0205060701d804"},
		{kv.Result{Status: kv.InDoubt, Err: errors.New("no")}, "0840026e6f0000000000000000"},
		{kv.Result{Status: kv.Failed, Err: store.ErrFull}, "07c0010d73746f72652069732066756c6c0000000000000000"},
	} {
		if got := hex.EncodeToString(appendResult(nil, &test.res, 0)); got != test.want {
			t.Errorf("result: got %s, want %s", got, test.want)
		}
	}
}

func TestOverloadIsRecognizedByFlag(t *testing.T) {
	if !isOverload(decodeError("another text", flagError|flagOverloaded)) {
		t.Error("the flag is not recognized")
	}
}
