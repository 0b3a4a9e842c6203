package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// place is what --join names, and who is there: several nodes where a name has several
// addresses, as the services of containers do.
type place struct {
	name  string
	nodes []unkai.NodeID
	err   error // why there is nobody
}

// seekLimit is how long it may take to find out who is at a place.
const seekLimit = 2 * time.Second

// seek finds out who is at the places that --join names. Names are looked up each time.
func (m *Membership) seek(ctx context.Context) []place {
	return peer.FanOut(ctx, m.cfg.Join, seekLimit, func(ctx context.Context, name string) place {
		type found struct {
			id  unkai.NodeID
			err error
		}
		p := place{name: name}
		var errs []error
		for _, f := range peer.FanOut(ctx, m.lookup(ctx, name), seekLimit, func(ctx context.Context, addr string) found {
			id, err := m.network.Discover(ctx, addr)
			return found{id, err}
		}) {
			if f.err != nil {
				errs = append(errs, f.err)
			} else if !slices.Contains(p.nodes, f.id) {
				p.nodes = append(p.nodes, f.id)
			}
		}
		if len(p.nodes) == 0 {
			p.err = errors.Join(errs...)
		}
		return p
	})
}

// lookup is the name itself where it has one address.
func (m *Membership) lookup(ctx context.Context, name string) []string {
	if m.cfg.Resolve != nil {
		if all := m.cfg.Resolve(ctx, name); len(all) > 1 {
			return all
		}
	}
	return []string{name}
}

// inOrder are the other nodes at these places, first the one that has called this one, if any.
func (m *Membership) inOrder(places []place) (out []unkai.NodeID) {
	if id := unkai.NodeID(m.caller.Swap(0)); id != 0 {
		out = append(out, id)
	}
	for _, p := range places {
		for _, id := range p.nodes {
			if id != m.cfg.Self.ID && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	return out
}

// whereWas is what --join calls the place of a node.
func (m *Membership) whereWas(places []place, id unkai.NodeID) string {
	for _, p := range places {
		if slices.Contains(p.nodes, id) {
			return p.name
		}
	}
	return m.book.PeerAddr(id)
}

// absent says why a place is of no help.
func absent(places []place, self unkai.NodeID) (errs []error) {
	for _, p := range places {
		switch {
		case p.err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", p.name, p.err))
		case len(p.nodes) == 1 && p.nodes[0] == self:
			errs = append(errs, fmt.Errorf("%s: this is the node's own address; to create a cluster from nodes with the same --join, set --expect", p.name))
		}
	}
	return errs
}
