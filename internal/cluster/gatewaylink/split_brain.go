package gatewaylink

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
)

const (
	// seedCheckInterval can be long, because an address of another cluster matters only at the gateway's next
	// start.
	seedCheckInterval = 30 * time.Second
	foreignHint       = "list the nodes of only one cluster in --join and restart the gateway; if the nodes should be one cluster, run 'unkai status' on one of them"
)

// checkJoinAddresses looks for --join addresses of another cluster, which the gateway might choose
// at its next start. It ends when every address has answered as a node of the current cluster.
func (w *Watcher) checkJoinAddresses(ctx context.Context) {
	select {
	case <-w.ready:
	case <-ctx.Done():
		return
	}
	pending := w.cfg.Join
	for len(pending) > 0 && ctx.Err() == nil {
		errs := peer.FanOut(ctx, pending, discoverTimeout, func(ctx context.Context, addr string) error {
			_, err := w.cfg.Network.Discover(ctx, addr)
			return err
		})
		var failed, foreign []string
		for i, err := range errs {
			if err != nil {
				failed = append(failed, pending[i])
			}
			if errors.Is(err, peer.ErrOtherCluster) {
				foreign = append(foreign, pending[i])
			}
		}
		if len(foreign) > 0 && !slices.Equal(foreign, w.ForeignAddresses()) {
			w.cfg.Log.Error("a --join address belongs to another cluster",
				"addresses", strings.Join(foreign, ", "), "hint", foreignHint)
		}
		w.foreignAddrs.Store(&foreign)
		pending = failed
		_ = wait.Sleep(ctx, seedCheckInterval) // The loop's condition checks ctx.
	}
}

// ForeignAddresses returns the --join addresses at which a node of another cluster answers.
func (w *Watcher) ForeignAddresses() []string { return *w.foreignAddrs.Load() }

// FindSplit returns the finding about ForeignAddresses, or nil if there are none.
func (w *Watcher) FindSplit() *api.Finding {
	addresses := w.ForeignAddresses()
	if len(addresses) == 0 {
		return nil
	}
	f := finding.ForeignCluster.New("--join leads to another cluster at %s", strings.Join(addresses, ", "))
	return new(f.WithRemedy(foreignHint))
}
