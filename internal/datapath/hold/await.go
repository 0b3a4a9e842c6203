package hold

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
)

// Await waits until the current holds on keys have ended. It calls onFailure with the index of each key for which it
// cannot confirm that. The caller must have released its own holds.
func (c *Client) Await(top *topology.View, keys []Key, onFailure func(i int)) {
	for _, i := range c.await(top, message{kind: msgAwait}, keys) {
		onFailure(i)
	}
}

// await returns the indexes of the keys whose wait has failed. A node reports a wait as outdated if this process has
// missed a change of the key's replicas, because a hold may then be only at the new ones. await repeats such a wait
// with a newer topology.
func (c *Client) await(top *topology.View, m message, keys []Key) []int {
	deadline := time.Now().Add(c.maxAge() + lease) // It outlasts every current hold
	for {
		failed, newer := c.awaitOnce(top, m, keys, time.Until(deadline))
		if newer == 0 {
			return failed
		}
		top = c.awaitTopology(top.Epoch, newer, min(c.cfg.Timeout, time.Until(deadline)))
		if top == nil {
			return failed
		}
		keys = slices.Clone(keys)
		for i := range keys {
			keys[i].place.Route = top.Route(keys[i].place.Bucket)
		}
	}
}

// awaitOnce also returns a node that has reported the wait as outdated, or 0.
//
// The wait for a strong key needs a quorum of its replicas, and fails without one. For an always-writable key, it needs
// only the coordinator, and never fails. A key of a local namespace needs no wait, because its reads can be stale at
// any time.
func (c *Client) awaitOnce(
	top *topology.View, m message, keys []Key, timeout time.Duration,
) (failed []int, newer kv.NodeID) {
	deadline := time.NewTimer(timeout)
	defer deadline.Stop()
	m.epoch = top.Epoch
	x := exchange{client: c, message: m, timeout: timeout, retryFor: c.cfg.Timeout / 2}
	x.addKeys(keys, false /* withNames */)
	x.start()
	for i := range keys {
		place := keys[i].place
		rule := quorum.Rule{Current: place.Route.Prepare.Current} // It intersects every write quorum
		switch {
		case place.IsEventual && place.IsLocal():
		case place.IsEventual:
			x.awaitCoordinator(top, place, deadline.C)
		case !x.awaitQuorum(place.Route, &rule, deadline.C):
			failed = append(failed, i)
		}
	}
	return failed, x.newer
}

// awaitTopology returns a topology after the given epoch, which the node from has. It returns nil after the timeout.
func (c *Client) awaitTopology(epoch kv.Epoch, from kv.NodeID, timeout time.Duration) *topology.View {
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(retryInterval) {
		if top := c.cfg.Topology(); top.Epoch > epoch {
			return top
		}
		if c.cfg.OnNewerTopology != nil {
			c.cfg.OnNewerTopology(from)
		}
	}
	return nil
}

// AwaitPage waits for the current holds on the keys that a page of a listing could have returned. The page's own keys
// would not suffice, because an absent key can reveal a write too. It returns ErrHeld if the wait fails.
func (c *Client) AwaitPage(q *kv.List, page *kv.Page) error {
	if c == nil {
		return nil
	}
	top := c.cfg.Topology()
	places := placesOfPrefixes(top, q.Prefixes)
	var keys []Key
	for _, b := range coveredBuckets(top, q, page) {
		for _, place := range places {
			place.Bucket, place.Route = b, top.Route(b)
			keys = append(keys, Key{hash: top.Space().FirstHash(b), place: place})
		}
	}
	m := message{kind: msgAwaitBuckets}
	if top.FeatureLevel() >= topology.HeldNamesLevel {
		for _, prefix := range q.Prefixes {
			m.prefixes = wire.AppendBytes(m.prefixes, prefix)
		}
	}
	if len(c.await(top, m, keys)) > 0 {
		return ErrHeld
	}
	return nil
}

// coveredBuckets returns the buckets that a page has listed, also in part.
func coveredBuckets(top *topology.View, q *kv.List, page *kv.Page) (buckets []kv.Bucket) {
	end := cmp.Or(q.Last, math.MaxUint64)
	if !page.Done {
		end = max(page.Next, 1) - 1
	}
	ranges := q.Only
	if len(ranges) == 0 {
		ranges = [][2]uint64{{q.First, end}}
	}
	space := top.Space()
	for _, r := range ranges {
		first, last := max(r[0], q.First), min(r[1], end)
		for b := int(space.Bucket(first)); first <= last && b <= int(space.Bucket(last)); b++ {
			buckets = appendOnce(buckets, kv.Bucket(b))
		}
	}
	return buckets
}

// placesOfPrefixes returns a place without a bucket for each kind of key that a listing can cover. Strong keys are one
// kind. Always-writable keys have one for each home zone, which determines their coordinator.
func placesOfPrefixes(top *topology.View, prefixes [][]byte) (places []topology.Place) {
	if len(prefixes) == 0 {
		prefixes = [][]byte{nil}
	}
	add := func(place topology.Place) {
		isKnown := slices.ContainsFunc(places, func(p topology.Place) bool {
			return p.IsEventual == place.IsEventual && top.HomeZone(p.Namespace) == top.HomeZone(place.Namespace)
		})
		if !isKnown {
			places = append(places, place)
		}
	}
	for _, prefix := range prefixes {
		hasStrong, hasEventual := top.ModesOfPrefix(prefix)
		if hasStrong {
			add(topology.Place{})
		}
		for i := 0; hasEventual && i < len(top.Namespaces); i++ {
			ns := &top.Namespaces[i]
			overlaps := bytes.HasPrefix(ns.Prefix, prefix) || ns == top.Namespace(prefix)
			if overlaps && top.Mode(ns) == topology.Eventual && !ns.Local {
				add(topology.Place{Namespace: ns, IsEventual: true})
			}
		}
	}
	return places
}
