package hold

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

var (
	// ErrBroken is the error of writes that have taken effect, but possibly not in order.
	ErrBroken = errors.New("a node failed during the pipeline, so its writes may have become visible out of order")
	// ErrHeld is the error of an operation whose wait has failed.
	ErrHeld = errors.New("could not confirm that the pipeline which wrote this key has finished")
)

// Config configures a Client.
type Config struct {
	Self kv.NodeID
	// Table is nil in a gateway.
	Table *Table
	// Network must not sample its calls for package slownodes, because a wait is slow by design.
	Network  peer.Network
	Topology func() *topology.View
	Peers    nodestate.Source
	// OnNewerTopology, if not nil, is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(kv.NodeID)
	// Timeout is the request timeout.
	Timeout time.Duration
}

// Client places holds and waits for them. It is safe for concurrent use.
type Client struct {
	cfg    Config
	lastID atomic.Uint64
}

// NewClient returns a Client.
func NewClient(cfg Config) *Client {
	c := &Client{cfg: cfg}
	c.lastID.Store(wire.Mix64(uint64(cfg.Self)) + uint64(time.Now().UnixNano()))
	return c
}

// MaxDuration returns how long the writes under a hold may take.
func MaxDuration(requestTimeout time.Duration) time.Duration {
	return (1 + nodestate.MaxExtensions) * requestTimeout
}

// maxAge is the age at which a wait breaks a hold, although its owner is alive.
func (c *Client) maxAge() time.Duration { return MaxDuration(c.cfg.Timeout) + lease }

// Key is a record, as one topology locates it.
type Key struct {
	hash  uint64
	name  []byte // Every key in the record starts with it
	place topology.Place
}

// Locate returns the Key of a record. For cache, see topology.View.LocateKey.
func Locate(top *topology.View, name []byte, cache *kv.Placement) Key {
	place := top.LocateKey(name, cache)
	if top.IsGroupName(name) {
		name, _ = hashtag.CutScope(name) // The name of a group always has one
	}
	return Key{cache.Hash, name, place}
}

// Hold is a hold that this process has placed.
type Hold struct {
	client   *Client
	id       id
	keys     []Key     // That are held
	placedAt time.Time // Before the first request
	placed   exchange  // Has the responses that preceded the writes

	mu      sync.Mutex  // Guards renewal
	renewal *time.Timer // Nil after the release, and if no other node has the hold
}

// Place puts a hold on keys, and returns how many of them, from the first, are held. Only their writes may overlap.
// The caller must release the hold in any case, and must not change keys until then.
//
// A write quorum suffices, but the other replicas get the hold too. They can then confirm it if one fails.
func (c *Client) Place(top *topology.View, keys []Key) (h *Hold, held int) {
	h = &Hold{client: c, id: id(max(wire.Mix64(c.lastID.Add(1)), 1)), keys: keys, placedAt: time.Now()}
	x := &h.placed
	*x = exchange{client: c, message: message{kind: msgPlace, id: h.id, epoch: top.Epoch}, timeout: c.cfg.Timeout / 2}
	x.addKeys(keys, top.FeatureLevel() >= topology.HeldNamesLevel)
	x.start()
	isSingleNode := len(top.Nodes) == 1 && len(x.requests) == 1 && x.requests[0].to == c.cfg.Self
	if isSingleNode && x.requests[0].status == statusOK {
		return h, len(keys)
	}
	h.mu.Lock()
	h.renewal = time.AfterFunc(tick, h.renew)
	h.mu.Unlock()
	// Wait until each key is held: a strong key by a write quorum, and an always-writable key by its coordinator, which
	// runs all operations on it.
	for i := range keys {
		place := keys[i].place
		switch {
		case place.IsEventual && place.IsLocal(): // Its reads can be stale at any time
		case place.IsEventual:
			x.awaitCoordinator(top, place, nil)
		case !x.awaitQuorum(place.Route, &place.Route.Write, nil):
			h.keys = keys[:i]
			return h, i
		}
	}
	x.awaitOthers(time.Since(h.placedAt))
	return h, len(keys)
}

// Tag returns the tag of a result that this hold alone delays.
func (h *Hold) Tag() Tag { return h.id.tag() }

// renew extends the lease at the other nodes. In this process, the first lease lasts until the hold's maximum age.
func (h *Hold) renew() {
	h.mu.Lock()
	isOver := h.renewal == nil || time.Since(h.placedAt) > MaxDuration(h.client.cfg.Timeout)
	if !isOver {
		h.renewal.Reset(tick)
	}
	h.mu.Unlock()
	if !isOver {
		h.notifyOthers(msgRenew)
	}
}

func (h *Hold) stopRenewal() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.renewal != nil {
		h.renewal.Stop()
		h.renewal = nil
	}
}

// notifyOthers sends a request to the other nodes, and does not wait for their responses.
func (h *Hold) notifyOthers(k kind) {
	c, m := h.client, message{kind: k, id: h.id}
	for i := range h.placed.requests { // Place may still change their status
		if to := h.placed.requests[i].to; to != c.cfg.Self {
			c.send(to, m.encode(), c.cfg.Timeout/2, new(call))
		}
	}
}

// Release ends the hold, and reports whether it has lasted until now. If not, a client may have seen its writes to
// strong keys out of order, and the caller must report them as in doubt, with ErrBroken.
//
// No hold breaks during its first lease. After that time, Release waits until the replicas confirm the hold. It counts
// only those that had it before the writes began, because a wait may have passed the others.
func (h *Hold) Release() (isIntact bool) {
	defer h.stopRenewal()
	c := h.client
	if time.Since(h.placedAt) < minLease {
		if h.placed.find(c.cfg.Self) != nil {
			c.cfg.Table.release(h.id)
		}
		h.notifyOthers(msgRelease)
		return true
	}
	timeout := c.cfg.Timeout / 2
	x := exchange{client: c, message: message{kind: msgRelease, id: h.id}, timeout: timeout, retryFor: timeout}
	for _, r := range h.placed.requests {
		x.requests = append(x.requests, request{to: r.to})
	}
	x.start()
	// A node that had not confirmed the hold before the writes gets the release too, but must not count. find skips a
	// request to node 0, so no quorum includes its response.
	for i, r := range h.placed.requests {
		if r.status != statusOK {
			x.requests[i].to = 0
		}
	}
	for _, key := range h.keys {
		if route := key.place.Route; !key.place.IsEventual && !x.awaitQuorum(route, &route.Write, nil) {
			return false
		}
	}
	return true
}
