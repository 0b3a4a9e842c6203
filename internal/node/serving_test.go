package node_test

import (
	"context"
	"encoding/json"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A node of which the others know that it is connected may have come back empty: until it
// serves, and they know of its new incarnation, nobody says that the next one may be
// restarted.
func TestWhoCameBackEmptyIsNotCounted(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir, at := t.TempDir(), lasting()
		all := cluster(t, 3, plain)
		open := func() *node.Node {
			return built(t, func(c *node.Config) { c.DataDir, c.Peer = dir, at }, all[0].PeerAddr())
		}
		all = append(all, open())
		at = all[3].PeerAddr() // where the others look for it
		settled(t, 4, all...)
		for range 3 {
			throttle(t, all[0], 1) // or it could have its share again before the last look
			stop(t, all[3])
			told(t, all[0], func(s *api.Status) bool { return !s.FaultTolerance.RestartSafe })
			looking, enough := context.WithCancel(t.Context())
			hasty := make(chan *api.FaultTolerance, 1)
			go func() { hasty <- promised(looking, t, all[0]) }()
			all[3] = open()
			enough()
			if s := <-hasty; s != nil {
				t.Fatalf("a node has lost all it held, and the next may be restarted: %+v", s)
			}
			throttle(t, all[0], 0)
			settled(t, 4, all...)
		}
	})
}

// promised looks, until ctx ends, whether a node says that any one may be restarted.
func promised(ctx context.Context, t *testing.T, n *node.Node) *api.FaultTolerance {
	for ctx.Err() == nil {
		answer, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/status")
		if err != nil {
			continue
		}
		var s api.Status
		err = json.NewDecoder(answer.Body).Decode(&s)
		_ = answer.Body.Close()
		if err == nil && s.FaultTolerance != nil && s.FaultTolerance.RestartSafe {
			return s.FaultTolerance
		}
	}
	return nil
}

// Whoever flushes everything tells the others of that, and of nothing that is not so.
func TestAFlushKeepsNobodyAway(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		for range 5 {
			told(t, all[1], func(s *api.Status) bool { return s.FaultTolerance.RestartSafe })
			if err := all[0].Flush(0); err != nil {
				t.Fatal(err)
			}
			if s := status(t, all[1]); len(s.FaultTolerance.Unreachable) > 0 || !s.FaultTolerance.RestartSafe {
				t.Fatalf("after a flush: %+v", s.FaultTolerance)
			}
		}
	})
}
