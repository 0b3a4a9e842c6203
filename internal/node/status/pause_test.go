package status

import (
	"testing"
	"time"

	"unkai/internal/core/kv"
)

func TestPauseExplainsOnlyNewOutages(t *testing.T) {
	const member kv.NodeID = 1
	for _, c := range []struct {
		isKnown bool
		outage  time.Duration
		want    bool
	}{
		{true, 0, false},
		{false, 0, true},
		{false, time.Second, true},
		{false, time.Minute, false},
	} {
		isKnown := func(kv.NodeID) bool { return c.isKnown }
		outages := map[string]time.Duration{member.String(): c.outage}
		if got := hasLostPeer([]kv.NodeID{member}, isKnown, outages, 5*time.Second); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
