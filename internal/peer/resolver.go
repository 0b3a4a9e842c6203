package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// lookupTimeout covers the retries of a resolver with three name servers, which waits five seconds for each.
	lookupTimeout = 20 * time.Second
	// staleLookupWait is how long a dial waits for a lookup before it uses the previous result.
	staleLookupWait = dialTimeout / 4
	// slowLookupTTL is how long a slow lookup is reported. Probes repeat lookups much more often.
	slowLookupTTL = time.Minute
	// maxResolvedHosts exceeds the names in the largest cluster. At the limit, the resolver drops its results.
	maxResolvedHosts = 4096
)

// resolver dials host names. A lookup can take longer than a dial may, for example while the first name server
// is down. The lookup then continues in the background, and later dials use its result.
type resolver struct {
	ctx    context.Context // Ends the lookups
	lookup func(ctx context.Context, host string) ([]string, error)

	mu     sync.Mutex // Guards the fields below, and those of each resolvedHost
	hosts  map[string]*resolvedHost
	slow   SlowLookup
	slowAt time.Time
}

// resolvedHost holds the result of the last lookup of a name.
type resolvedHost struct {
	addrs   []string
	err     error
	running chan struct{} // Closed when the running lookup ends; nil without one
}

// SlowLookup is a lookup that has outlasted the timeout of a dial.
type SlowLookup struct {
	Host string
	Took time.Duration
}

func newResolver(ctx context.Context, lookup func(context.Context, string) ([]string, error)) *resolver {
	return &resolver{ctx: ctx, lookup: lookup, hosts: map[string]*resolvedHost{}}
}

// dial tries the addresses of a host in turn, and divides the remaining time among them.
func (r *resolver) dial(ctx context.Context, address string) (net.Conn, error) {
	var dialer net.Dialer
	host, port, splitErr := net.SplitHostPort(address)
	if _, err := netip.ParseAddr(host); err == nil || splitErr != nil || host == "" {
		return dialer.DialContext(ctx, "tcp", address)
	}
	addrs, firstErr := r.resolve(ctx, host)
	for i, ip := range addrs {
		if deadline, ok := ctx.Deadline(); ok {
			dialer.Timeout = time.Until(deadline) / time.Duration(len(addrs)-i)
		}
		c, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
		if err == nil {
			return c, nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return nil, firstErr
}

// resolve returns at least one address, or an error.
func (r *resolver) resolve(ctx context.Context, host string) ([]string, error) {
	h, done, hasResult := r.startLookup(host)
	var fallback <-chan time.Time
	if hasResult {
		fallback = time.After(staleLookupWait)
	}
	select {
	case <-done:
	case <-fallback:
	case <-ctx.Done():
		return nil, fmt.Errorf("look up %s: %w", host, ctx.Err())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(h.addrs) == 0 {
		return nil, h.err
	}
	return h.addrs, nil
}

// startLookup starts a lookup unless one is running. A temporary failure keeps the previous addresses.
func (r *resolver) startLookup(host string) (_ *resolvedHost, done <-chan struct{}, hasResult bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.hosts[host]
	if h == nil {
		if len(r.hosts) >= maxResolvedHosts {
			maps.DeleteFunc(r.hosts, func(_ string, h *resolvedHost) bool { return h.running == nil })
		}
		h = new(resolvedHost)
		r.hosts[host] = h
	}
	if h.running == nil {
		h.running = make(chan struct{})
		go r.runLookup(host, h)
	}
	return h, h.running, len(h.addrs) > 0
}

func (r *resolver) runLookup(host string, h *resolvedHost) {
	ctx, cancel := context.WithTimeout(r.ctx, lookupTimeout)
	defer cancel()
	start := time.Now()
	addrs, err := r.lookup(ctx, host)
	r.mu.Lock()
	defer r.mu.Unlock()
	dnsErr, isDNSError := errors.AsType[*net.DNSError](err)
	if err == nil || (isDNSError && dnsErr.IsNotFound) {
		h.addrs = addrs
	}
	h.err = err
	switch took := time.Since(start); {
	case took >= dialTimeout:
		r.slow, r.slowAt = SlowLookup{host, took}, time.Now()
	case r.slow.Host == host:
		r.slowAt = time.Time{}
	}
	close(h.running)
	h.running = nil
}

// lastError returns the error of the last lookup of an address's host, or nil.
func (r *resolver) lastError(address string) error {
	host, _, _ := net.SplitHostPort(address) // An invalid address has no lookup
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.hosts[host]; h != nil {
		return h.err
	}
	return nil
}

// SlowLookup returns the latest slow lookup of a node's host name, if it is recent. t may be nil.
func (t *Transport) SlowLookup() (_ SlowLookup, ok bool) {
	if t == nil {
		return SlowLookup{}, false
	}
	t.resolver.mu.Lock()
	defer t.resolver.mu.Unlock()
	return t.resolver.slow, time.Since(t.resolver.slowAt) < slowLookupTTL
}
