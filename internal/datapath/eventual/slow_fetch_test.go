package eventual

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReadUsesSlowReplicaOnlyIfAnotherFails(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		others              faultyPeer
		slowDelay, wantTime time.Duration
	}{
		"healthy":          {faultyPeer{delay: ms}, time.Hour, ms},
		"rejection":        {faultyPeer{rejects: true}, 50 * ms, 50 * ms},
		"late rejection":   {faultyPeer{rejects: true, delay: ms}, 50 * ms, 51 * ms},
		"beyond peerGrace": {faultyPeer{rejects: true}, peerGrace + ms, peerGrace + ms},
		"timeout":          {faultyPeer{delay: time.Hour}, ms, peerGrace + ms},
	} {
		for _, slowIndex := range []int{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 3, 1, 2)
					c.set(t, 0, "key", "old")
					n, _ := c.useFaultyPeers(slowIndex, tc.slowDelay, tc.others)
					c.partition(n.id)
					c.set(t, 0, "key", "new")
					c.partition()
					start := time.Now()
					if got := c.get(t, 0, "key"); got != "new" {
						t.Errorf("got %q, want the acknowledged write", got)
					}
					if got := time.Since(start); got != tc.wantTime {
						t.Errorf("the read took %v, want %v", got, tc.wantTime)
					}
				})
			})
		}
	}
}
