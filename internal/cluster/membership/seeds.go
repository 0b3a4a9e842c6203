package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Seed is one --join address and the nodes found there. A name may resolve to several nodes, as a
// Kubernetes service does.
type Seed struct {
	Name  string
	Nodes []kv.NodeID
	Err   error // why no node was found
}

// discoverTimeout keeps one unreachable seed from delaying the requests to the others for long.
const discoverTimeout = 2 * time.Second

// DiscoverSeeds identifies the nodes at the --join addresses. It resolves the names on every call.
func (st *StartupSteps) DiscoverSeeds(ctx context.Context) []Seed {
	l := st.addrs
	return peer.FanOut(ctx, l.cfg.Join, discoverTimeout, func(ctx context.Context, name string) Seed {
		type found struct {
			id  kv.NodeID
			err error
		}
		s := Seed{Name: name}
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
			} else if !slices.Contains(s.Nodes, f.id) {
				s.Nodes = append(s.Nodes, f.id)
			}
		}
		if len(s.Nodes) == 0 {
			s.Err = errors.Join(errs...)
		}
		return s
	})
}

// isOwnAddress reports whether addr, which belongs to the seed name, is this node's advertised address. A node behind
// NAT may be unable to connect to that address.
func (l *locator) isOwnAddress(name, addr string) bool {
	own := l.cfg.Address()
	// A name of one machine has at most one IPv4 and one IPv6 address. Both are this node's if it advertises the name
	// or either address. A name of several machines has no entry.
	machineAddrs := l.seedAddrs.lookup(name)
	isOwnMachine := len(machineAddrs) > 0 && (strings.EqualFold(name, own) || slices.Contains(machineAddrs, own))
	return strings.EqualFold(addr, own) || isOwnMachine
}

// resolveSeed returns the addresses of name, or name itself unless it has several. It records them
// for HostName and isOwnAddress.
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
