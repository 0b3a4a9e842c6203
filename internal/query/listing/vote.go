package listing

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
)

// named are keys that may be asked for.
type named struct {
	keys    []candidate // in order, each once
	covered uint64      // up to this hash these are all
	many    bool        // too many to be named
}

// errMoved says that the nodes know different topologies.
var errMoved = errors.New("the nodes do not agree on the topology yet")

// ask asks all nodes that can be reached, each once for all of its buckets, until enough replicas
// of each bucket have answered: those are as many as a list asks.
func (f *finder) ask(ctx context.Context, at uint64) (named, error) {
	top := f.Topology()
	indexes, err := f.indexes(top)
	if err != nil {
		return named{}, err
	}
	q := request{
		epoch: top.Epoch, first: at, last: f.query.Last, conditions: indexes, prefixes: f.query.Prefixes,
		limit: f.limit + 1, bytes: maxBytes / 4,
	}
	question := q.append([]byte{byte(bucketrpc.MsgQuery)})
	v := vote{top: top, heard: make([]quorum.Mask, top.Buckets), first: top.Space().Bucket(at), last: top.Space().Bucket(f.query.Last)}
	v.strong, v.always = regimes(top, f.query.Prefixes)

	var asking sync.WaitGroup
	defer asking.Wait() // this node's store is read, too
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		from unkai.NodeID
		response
		err error
	}
	replies, waiting := make(chan reply, len(top.Nodes)), 0
	for _, n := range top.Nodes {
		if n.ID != f.Self && !f.Reachable(n.ID) {
			v.failed(n.ID, errSilent)
			continue
		}
		waiting++
		asking.Go(func() {
			a, err := f.one(ctx, n.ID, question)
			replies <- reply{n.ID, a, err}
		})
	}
	out := named{covered: f.query.Last}
	for ; waiting > 0 && (v.always || v.lacking() != nil); waiting-- {
		a := <-replies
		if a.err != nil {
			v.failed(a.from, a.err)
			continue
		}
		v.answered(a.from, &a.response)
		out.many = out.many || a.many
		out.covered = min(out.covered, a.covered)
		out.keys = append(out.keys, a.keys...)
	}
	if err := v.lacking(); err != nil {
		return out, err
	}
	slices.SortFunc(out.keys, candidate.compare)
	out.keys = slices.CompactFunc(out.keys, func(a, b candidate) bool { return a.compare(b) == 0 })
	return out, nil
}

// one asks one node, which may be this one.
func (f *finder) one(ctx context.Context, id unkai.NodeID, question []byte) (response, error) {
	reply, err := f.exchange(ctx, id, question)
	if err != nil {
		return response{}, err
	}
	return readResponse(reply)
}

// vote counts which replicas have answered for their buckets.
type vote struct {
	top            *topology.Topology
	heard          []quorum.Mask // by bucket
	first, last    unkai.Bucket
	strong, always bool
	errs           []error
	builders       []unkai.NodeID // who do not have the index yet
}

func (v *vote) failed(id unkai.NodeID, err error) {
	v.errs = append(v.errs, fmt.Errorf("node %v: %w", id, err))
	if errors.Is(err, errBuilding) {
		v.builders = append(v.builders, id)
	}
}

// building is how many present replicas will answer when they have the index.
func (v *vote) building(route *topology.Route) (n int) {
	for _, id := range route.CurrentReplicas() {
		if slices.Contains(v.builders, id) {
			n++
		}
	}
	return n
}

// answered notes an answer: for those buckets of which both know the same set.
func (v *vote) answered(id unkai.NodeID, a *response) {
	for b := int(v.first); b <= int(v.last); b++ {
		route := v.top.Route(unkai.Bucket(b))
		if i := slices.Index(route.Members, id); i >= 0 && route.Epoch <= a.epoch && !a.isLacking(unkai.Bucket(b)) {
			v.heard[b] = v.heard[b].With(i)
		}
	}
}

// lacking says what is missing; nil: nothing.
func (v *vote) lacking() error {
	for b := int(v.first); b <= int(v.last); b++ {
		route := v.top.Route(unkai.Bucket(b))
		need := 1
		if v.strong {
			need = max(route.Read.Current.Required, route.Write.Current.Required)
		}
		if have := (v.heard[b] & quorum.FirstN(len(route.CurrentReplicas()))).Count(); have < need {
			why := cmp.Or(errors.Join(v.errs...), errMoved)
			if have+v.building(route) >= need {
				return errBuilding // to wait is enough
			}
			return fmt.Errorf("cannot run the query: bucket %d needs responses from %d of %d replicas, but got %d: %w", b, need, len(route.CurrentReplicas()), have, why)
		}
	}
	return nil
}

// compare orders candidates as records are.
func (c candidate) compare(o candidate) int {
	return cmp.Or(cmp.Compare(c.hash, o.hash), bytes.Compare(c.key, o.key))
}
