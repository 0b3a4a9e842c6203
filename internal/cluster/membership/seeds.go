package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// seed is one --join address and the nodes found there. A name may resolve to several nodes, as a
// Kubernetes service does.
type seed struct {
	name  string
	nodes []kv.NodeID
	err   error // why no node was found
}

// discoverTimeout keeps one unreachable seed from delaying the requests to the others for long.
const discoverTimeout = 2 * time.Second

// discoverSeeds identifies the nodes at the --join addresses. It resolves the names on every call.
func (l *locator) discoverSeeds(ctx context.Context) []seed {
	return peer.FanOut(ctx, l.cfg.Join, discoverTimeout, func(ctx context.Context, name string) seed {
		type found struct {
			id  kv.NodeID
			err error
		}
		s := seed{name: name}
		var errs []error
		seedAddrs := l.resolveSeed(ctx, name)
		for _, f := range peer.FanOut(ctx, seedAddrs, discoverTimeout, func(ctx context.Context, addr string) found {
			id, err := l.network.Discover(ctx, addr)
			if err != nil && l.isOwnAddress(name, addr) {
				return found{id: l.cfg.Self.ID}
			}
			return found{id, err}
		}) {
			if f.err != nil {
				errs = append(errs, f.err)
			} else if !slices.Contains(s.nodes, f.id) {
				s.nodes = append(s.nodes, f.id)
			}
		}
		if len(s.nodes) == 0 {
			s.err = errors.Join(errs...)
		}
		return s
	})
}

// isOwnAddress reports whether addr, which belongs to the seed name, is this node's advertised address. A node behind
// NAT may be unable to connect to that address.
func (l *locator) isOwnAddress(name, addr string) bool {
	own := l.cfg.Address()
	machine := l.seedAddrs.lookup(name) // Empty unless the name belongs to one machine
	isOwnName := strings.EqualFold(name, own) && len(machine) > 0
	return strings.EqualFold(addr, own) || isOwnName || slices.Contains(machine, own)
}

// resolveSeed returns the addresses of name, or name itself unless it has several. It records them
// for HostName.
func (l *locator) resolveSeed(ctx context.Context, name string) []string {
	if l.cfg.Resolve != nil {
		all := l.cfg.Resolve(ctx, name)
		l.seedAddrs.record(name, all)
		if len(all) > 1 {
			return all
		}
	}
	return []string{name}
}

// joinCandidates returns the other seed nodes, preceded by a member that has contacted this node.
func (st *Starter) joinCandidates(seeds []seed) (out []kv.NodeID) {
	if id := kv.NodeID(st.heartbeats.contactedBy.Swap(0)); id != 0 {
		out = append(out, id)
	}
	for _, s := range seeds {
		for _, id := range s.nodes {
			if id != st.cfg.Self.ID && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	return out
}

// seedName returns the --join address at which a node was found, or else its last known address.
func (l *locator) seedName(seeds []seed, id kv.NodeID) string {
	for _, s := range seeds {
		if slices.Contains(s.nodes, id) {
			return s.name
		}
	}
	return l.book.PeerAddr(id)
}

// seedErrors returns an error for each seed that leads to no other node.
func seedErrors(seeds []seed, self kv.NodeID) (errs []error) {
	for _, s := range seeds {
		switch {
		case s.err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", s.name, s.err))
		case len(s.nodes) == 1 && s.nodes[0] == self:
			errs = append(errs, fmt.Errorf(
				"%s: this is the node's own address; to create a cluster from nodes with the same --join, set --expect",
				s.name))
		}
	}
	return errs
}
