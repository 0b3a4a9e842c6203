package coordinator

import (
	"testing"

	"unkai/internal/core/kv"
)

// A full disk accepts only the writes that add no data: programs that shorten a value or change only its TTL.
func TestOnlyShrinkingProgramsAddNoData(t *testing.T) {
	for _, kind := range []kv.Kind{kv.Set, kv.Program} {
		for _, value := range []string{"o", "old", "new", "longer"} {
			for _, expiry := range []int64{1, 2} {
				var a application
				a.item = kv.Item{Value: []byte(value), Expiry: expiry}
				a.recordNewValue(&kv.Op{Kind: kind}, []byte("old"), 1)
				addsNothing := kind == kv.Program && (value == "o" || value == "old" && expiry == 2)
				if a.addsData == addsNothing {
					t.Errorf("%v of %q until %d: addsData is %t", kind, value, expiry, a.addsData)
				}
			}
		}
	}
}
