package adminclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/connect/netclient"
)

// selectGracePeriod is how long SelectAddresses waits for the other servers after one is ready.
// Without it, one stalled server would delay the command by ReadTimeout.
const selectGracePeriod = time.Second

// SelectAddresses returns the addresses whose servers are ready, in order, or else those that
// respond at all. skipped explains the ones that do not respond. If c.Cluster is set, addresses of
// different clusters are an error.
//
// A command that accepts several nodes calls it before it starts. The addresses are checked concurrently.
func (c Client) SelectAddresses(ctx context.Context, addresses []string) (usable []string, skipped []error, err error) {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	// The timer's first duration outlasts ctx, so it has no effect until the first ready server resets it.
	gracePeriod := time.AfterFunc(2*ReadTimeout, cancel)
	defer gracePeriod.Stop()
	startGracePeriod := sync.OnceFunc(func() { gracePeriod.Reset(selectGracePeriod) })
	isReady := make([]bool, len(addresses))
	errs := make([]error, len(addresses))
	wait.ForEach(addresses, func(i int, address string) {
		isReady[i], errs[i] = c.respondsOK(ctx, address, "/readyz")
		if isReady[i] {
			startGracePeriod()
		}
	})
	isAnyReady := slices.Contains(isReady, true)
	for i, err := range errs {
		switch {
		case errors.Is(err, netclient.ErrOtherCluster), errors.As(err, new(InvalidError)):
			return nil, nil, err
		case errors.Is(err, context.Canceled):
			skipped = append(skipped, fmt.Errorf("the node at %s did not respond in time", addresses[i]))
		case err != nil:
			skipped = append(skipped, err)
		case isReady[i] || !isAnyReady:
			usable = append(usable, addresses[i])
		}
	}
	return usable, skipped, nil
}

// respondsOK requests path without credentials, and reports whether the status is 200.
func (c Client) respondsOK(ctx context.Context, address, path string) (bool, error) {
	r, err := c.At(address).WithLogin(nil).fetchOnce(ctx, http.MethodGet, path, nil)
	return r.Status == http.StatusOK, err
}
