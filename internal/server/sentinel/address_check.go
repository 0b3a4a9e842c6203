package sentinel

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// Sentinel should not name a master that clients cannot reach. Clients may use another network than peers.
// A node therefore asks other members to connect to its advertised Redis address. Behind NAT or a firewall
// they can never do that, so a failure counts only if the same member has succeeded before. Without
// --advertise-redis, its success with any node's address suffices. A node that fails the check can still be
// the master as a last resort.

const (
	probeInterval = time.Second
	// probeTimeout limits one attempt to connect.
	probeTimeout = 700 * time.Millisecond
	// maxProbers is how many members a node asks. One of two may have lost its own link.
	maxProbers = 2
	// maxFailedProbes is the number of consecutive failures at which an address is unreachable.
	// It exceeds one, so that a single lost packet does not redirect clients.
	maxFailedProbes = 3
)

// An attempt must end before the next one is due.
const _ = uint64(probeInterval - probeTimeout)

// probeMethod asks any member to connect to the caller's Redis address.
const probeMethod rpc.Method[probeRequest, probeResult] = "sentinel_probe"

type probeRequest struct {
	Address string `json:"address"`
}

// probeResult is the zero value if the member has not responded.
type probeResult struct {
	Connected bool   `json:"connected"`
	Error     string `json:"error"`
	// HasReached and HasReachedAny report an earlier success with this address, and with that of any node.
	HasReached    bool `json:"has_reached"`
	HasReachedAny bool `json:"has_reached_any"`
}

// prober connects to the addresses of other nodes.
type prober struct {
	Cluster
	mu      sync.Mutex
	reached map[kv.NodeID]string // The latest address that has worked; guarded by mu
}

func serveProbeRequests(c Cluster) {
	const maxConcurrent = 16
	p := &prober{Cluster: c, reached: map[kv.NodeID]string{}}
	probeMethod.HandleBlocking(c.RPC, maxConcurrent, p.probe)
}

func (p *prober) probe(from kv.NodeID, req probeRequest) (result probeResult, _ error) {
	if !slices.Contains(p.Members(), from) {
		return result, fmt.Errorf("node %v is not a member", from)
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	conn, err := p.Dial(ctx, req.Address)
	if err == nil {
		_ = conn.Close() // It has carried no data
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.reached[from] = req.Address
		return probeResult{Connected: true}, nil
	}
	return probeResult{
		Error:         err.Error(),
		HasReached:    p.reached[from] == req.Address,
		HasReachedAny: len(p.reached) > 0,
	}, nil
}

// findProbeFailure returns the error that shows an address to be unreachable, or "". A node's own address
// needs no translation, so a member that reaches other nodes should reach it too.
// isOwnAddress means that --advertise-redis is not set.
func findProbeFailure(results []probeResult, isOwnAddress bool) (failure string) {
	for _, r := range results {
		switch {
		case r.Connected:
			return ""
		case r.HasReached, r.HasReachedAny && isOwnAddress:
			failure = r.Error
		}
	}
	return failure
}

// addressCheck is the state of a node's check of its own address.
type addressCheck struct {
	failures int                    // Consecutive ones; owned by checkAddress
	cause    atomic.Pointer[string] // Nil unless the address is unreachable
}

// checkAddress runs one probe of this node's address, and updates d.address.
// A node is unfit while it starts, stops or lacks a quorum.
func (d *Directory) checkAddress(ctx context.Context) {
	cause := ""
	host, _ := splitAddress(d.cfg.Redis)
	if host != "" && d.cfg.Fitness() != Unfit { // An unfit node may refuse connections
		probers := d.cfg.listReachablePeers()
		probers = probers[:min(len(probers), maxProbers)]
		request := probeRequest{d.cfg.Redis}
		results := probeMethod.CallAll(ctx, d.cfg.RPC, probers, nil, probeTimeout+callTimeout, request)
		cause = findProbeFailure(results, !d.cfg.IsTranslated)
	}
	if cause == "" {
		d.address.failures = 0
		d.address.cause.Store(nil)
		return
	}
	d.address.failures++
	if d.address.failures >= maxFailedProbes {
		d.address.cause.Store(&cause)
	}
}

// AddressError returns why other nodes cannot connect to the advertised Redis address, or nil. It takes no lock.
func (d *Directory) AddressError() error {
	cause := d.address.cause.Load()
	if cause == nil {
		return nil
	}
	return fmt.Errorf("other nodes cannot connect to its Redis address %s, so Sentinel avoids it (%s); "+
		"check the client network or --advertise-redis", d.cfg.Redis, *cause)
}

// DialTCP is the usual value of Cluster.Dial.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}
