package sim

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// The checker accepts a deleted value only if it comes from a retry that the delete did not see.
func TestCheckerAllowsOnlyUnseenRetry(t *testing.T) {
	k := keyHistory{changes: []*cartChange{{started: 1, ended: 2, acknowledged: true, deleted: []string{"a"}, deletedCAS: []uint64{10}}}}
	for _, tc := range []struct {
		name    string
		cas     uint64
		earlier uint8
		allowed bool
	}{
		{"deleted first attempt", 10, 0, false},
		{"deleted retry", 10, 1, false},
		{"unseen first attempt", 11, 0, false},
		{"unseen retry", 11, 1, true},
	} {
		v := causal.Version{Item: kv.Item{Value: []byte("a"), CAS: tc.cas}, Attempt: causal.NewAttempt(7, tc.earlier)}
		if got := k.checkPlainValues([]string{"a"}, []causal.Version{v}, 0); (got == "") != tc.allowed {
			t.Errorf("%s: got violation %q, want allowed = %v", tc.name, got, tc.allowed)
		}
	}
}
