package hold

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/peers"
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

// renewInterval lets a hold survive a few late renewals.
const renewInterval = lease / 4

// Config configures a Client.
type Config struct {
	Self unkai.NodeID
	// Table is nil in a gateway.
	Table *Table
	// Network must not sample its calls for package health, because a wait is slow by design.
	Network  peer.Network
	Topology func() *topology.View
	Peers    peers.Source
	// OnNewerTopology, if not nil, is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(unkai.NodeID)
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
	return (1 + peers.MaxExtensions) * requestTimeout
}

// Key is a record, as one topology locates it.
type Key struct {
	hash  uint64
	place topology.Place
}

// Locate returns the Key of a record. For cache, see topology.View.LocateKey.
func Locate(top *topology.View, name []byte, cache *unkai.Placement) Key {
	place := top.LocateKey(name, cache)
	return Key{cache.Hash, place}
}

// Hold is a hold that this process has placed.
type Hold struct {
	client   *Client
	id       id
	placedAt time.Time         // Before the first request
	placed   exchange          // Has the responses that preceded the writes
	routes   []*topology.Route // Of the strong keys that are held

	mu      sync.Mutex  // Guards renewal
	renewal *time.Timer // Nil after the release, and if no other node has the hold
}

// Place puts a hold on keys, and returns how many of them, from the first, are held. Only their writes may overlap.
// The caller must release the hold in any case.
func (c *Client) Place(top *topology.View, keys []Key) (h *Hold, held int) {
	h = &Hold{client: c, id: id(max(wire.Mix64(c.lastID.Add(1)), 1)), placedAt: time.Now(), placed: newExchange(keys)}
	x := &h.placed
	x.startWithSpares(c, message{kind: msgPlace, id: h.id, epoch: top.Epoch}, c.cfg.Timeout/2, keys)
	defer x.dropSpares()
	isSingleNode := len(top.Nodes) == 1 && len(x.requests) == 1 && x.requests[0].to == c.cfg.Self
	if isSingleNode && x.requests[0].status == statusOK {
		return h, len(keys) // A hold in this process has no lease
	}
	h.mu.Lock()
	h.renewal = time.AfterFunc(renewInterval, h.renew)
	h.mu.Unlock()
	h.routes = make([]*topology.Route, 0, len(keys))
	for i := range keys {
		place := keys[i].place
		switch {
		case place.IsEventual && place.IsLocal(): // Its reads can be stale at any time
		case place.IsEventual:
			x.awaitCoordinator(c, top, place, nil)
		case x.awaitQuorum(place.Route, &place.Route.Write, nil):
			h.routes = append(h.routes, place.Route)
		default:
			return h, i
		}
	}
	return h, len(keys)
}

// Tag returns the tag of a result that this hold alone delays.
func (h *Hold) Tag() Tag { return h.id.tag() }

func (h *Hold) renew() {
	h.mu.Lock()
	isReleased := h.renewal == nil
	if !isReleased {
		h.renewal.Reset(renewInterval)
	}
	h.mu.Unlock()
	if isReleased {
		return
	}
	for i := range h.placed.requests { // Including the spares, whose status Place may still change
		h.notify(h.placed.requests[i].to, msgRenew)
	}
}

// notify sends a request to a node, and does not wait for the response.
func (h *Hold) notify(to unkai.NodeID, k kind) {
	c, m := h.client, message{kind: k, id: h.id}
	if to == c.cfg.Self {
		_, _ = c.cfg.Table.handle(&m, true /* isLocal */) // Only msgPlace can fail
	} else {
		c.send(to, m.encode(), c.cfg.Timeout/2, new(call))
	}
}

// Release ends the hold, and reports whether it has lasted until now. If not, a client may have seen its writes to
// strong keys out of order, and the caller must report them as in doubt, with ErrBroken.
//
// No hold breaks during its first lease. After that time, Release waits until the replicas confirm the hold. It counts
// only those that had it before the writes began, because a wait may have passed the others.
func (h *Hold) Release() (isIntact bool) {
	h.mu.Lock()
	if h.renewal != nil {
		h.renewal.Stop()
		h.renewal = nil
	}
	h.mu.Unlock()
	if len(h.routes) == 0 || time.Since(h.placedAt) < lease {
		for _, r := range h.placed.requests {
			if r.status != statusSpare {
				h.notify(r.to, msgRelease)
			}
		}
		return true
	}
	x := exchange{requests: make([]request, len(h.placed.requests))}
	for i, r := range h.placed.requests {
		x.requests[i].to = r.to
	}
	x.start(h.client, message{kind: msgRelease, id: h.id}, h.client.cfg.Timeout/2)
	for i, r := range h.placed.requests {
		if r.status != statusOK {
			x.requests[i].to = 0 // No route finds its response
		}
	}
	for _, route := range h.routes {
		if !x.awaitQuorum(route, &route.Write, nil) {
			return false
		}
	}
	return true
}
