package gatewaylink

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// A node that is starting rejects polls. The cluster is still reachable while another node serves them.
func TestWatcherWarnsOnlyWithoutSubscription(t *testing.T) {
	for _, isServed := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			polls := make(chan *peer.Request, 1)
			network := peertest.New(peertest.Node{Serve: func(r *peer.Request) { polls <- r }}, 1)
			network.Nodes[2] = &peertest.Node{Serve: func(r *peer.Request) { r.Reject("not a member yet") }}
			var log strings.Builder
			w := NewWatcher(WatcherConfig{
				Network: network, Clock: newClock(), Log: slog.New(slog.NewTextHandler(&log, nil)),
			})
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()

			var loops sync.WaitGroup
			w.addrs[1] = "first"
			loops.Go(func() { w.pollLoop(ctx, 1) })
			if isServed {
				(<-polls).Respond([]byte("{}"))
			}
			<-polls // This poll stays open, so the other loop must use node 2
			w.addrs[2] = "second"
			w.pollLoop(ctx, 0)
			loops.Wait()

			hasWarned := strings.Contains(log.String(), "cannot reach any node")
			if hasWarned == isServed {
				t.Errorf("node 1 has responded: %t; the log is %q", isServed, &log)
			}
		})
	}
}
