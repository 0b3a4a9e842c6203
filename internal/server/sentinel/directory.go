package sentinel

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/peer/rpc"
)

const (
	// checkInterval is how soon subscribers learn what the failure detector knows.
	checkInterval = 100 * time.Millisecond
	// A node sends its offer when it changes, and repeats it after offerInterval.
	offerInterval = time.Second
	offerTimeout  = 500 * time.Millisecond
)

// Fitness is how well a node can serve as the master. Nodes of other releases read the values.
type Fitness int

// The levels of fitness.
const (
	Unfit      Fitness = iota // Starting, stopping or without a quorum
	LastResort                // Slow or leaving the cluster
	Fit
)

// offer is what a process reports about itself. Without a Sentinel port, it sets only BootID.
type offer struct {
	node     unkai.NodeID
	BootID   uint64  `json:"boot_id"`
	Name     string  `json:"name"`
	Redis    string  `json:"redis"`
	Sentinel string  `json:"sentinel"`
	Fitness  Fitness `json:"fitness"`
	// Since is the cluster time at which Fitness last changed. It rises with each change.
	Since int64 `json:"since"`
}

// offerMethod exchanges the offers of two nodes.
const offerMethod rpc.Method[offer, offer] = "sentinel_offer"

// compareOffers puts the best master first. Seniority keeps a returning node from causing a second switch.
func compareOffers(a, b offer) int {
	return cmp.Or(cmp.Compare(b.Fitness, a.Fitness), cmp.Compare(a.Since, b.Since), cmp.Compare(a.node, b.node))
}

// Config connects a Directory to its node.
type Config struct {
	Self unkai.NodeID
	Name string
	// Redis and Sentinel are the advertised addresses. An empty host means the one that the client used.
	Redis    string
	Sentinel string

	RPC         *rpc.Endpoint
	Members     func() []unkai.NodeID
	IsReachable func(unkai.NodeID) bool
	BootID      func(unkai.NodeID) uint64
	Fitness     func() Fitness
	// OnDemoted runs when this node is neither fit nor the master any more, after it has notified the other nodes.
	OnDemoted func()
	Now       func() int64
	Log       *slog.Logger
}

// view is an immutable state of a Directory.
type view struct {
	master  offer // Zero if there is none
	others  []otherSentinel
	changed chan struct{} // Closed when the master changes
}

type otherSentinel struct {
	offer
	isDown bool
}

func (v view) hasMaster() bool { return v.master.Fitness != Unfit }

// Directory tracks the nodes that have a Sentinel port, and selects the master.
type Directory struct {
	cfg          Config
	needsSending wait.Signal

	mu        sync.Mutex
	own       offer
	offers    map[unkai.NodeID]offer // Of other nodes
	hasAsked  bool                   // Until then, a starting node would name itself
	wasMaster bool                   // OnDemoted is due when another node is the master
	view      view
}

// NewDirectory must be called before the network starts.
func NewDirectory(cfg Config) *Directory {
	d := &Directory{
		cfg:          cfg,
		needsSending: wait.NewSignal(),
		own:          offer{node: cfg.Self, Name: cfg.Name, Redis: cfg.Redis, Sentinel: cfg.Sentinel},
		offers:       map[unkai.NodeID]offer{},
		view:         view{changed: make(chan struct{})},
	}
	offerMethod.Handle(cfg.RPC, func(from unkai.NodeID, o offer) (offer, error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.recordOffer(from, o)
		if d.hasAsked {
			d.updateView()
		}
		return d.own, nil
	})
	return d
}

// DeclineOffers replaces NewDirectory on a node without a Sentinel port. Other nodes then call it only once.
func DeclineOffers(e *rpc.Endpoint, bootID func() uint64) {
	offerMethod.Handle(e, func(unkai.NodeID, offer) (offer, error) { return offer{BootID: bootID()}, nil })
}

// Run keeps the directory current until ctx ends.
func (d *Directory) Run(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	checks.Go(func() { // A call to a frozen node must not delay the checks
		for range wait.Ticks(ctx.Done(), checkInterval) {
			d.refreshView()
		}
	})
	for d.needsSending.Wait(ctx.Done(), time.After(offerInterval)) {
		d.Announce(ctx)
	}
}

// Announce exchanges offers with the reachable nodes.
func (d *Directory) Announce(ctx context.Context) {
	d.mu.Lock()
	d.updateView()
	sent := d.own
	peers := slices.DeleteFunc(d.cfg.Members(), func(id unkai.NodeID) bool {
		o := d.offers[id]
		return id == d.cfg.Self || !d.cfg.IsReachable(id) || o.Name != d.cfg.Name && o.BootID == d.cfg.BootID(id)
	})
	d.mu.Unlock()

	responses := offerMethod.CallAll(ctx, d.cfg.RPC, peers, nil, offerTimeout, sent)

	d.mu.Lock()
	for i, o := range responses {
		d.recordOffer(peers[i], o)
	}
	d.hasAsked = d.hasAsked || sent.Fitness != Unfit
	d.updateView()
	isDemoted := d.wasMaster && d.view.master.node != d.cfg.Self && d.own == sent
	d.wasMaster = d.wasMaster && !isDemoted
	d.mu.Unlock()
	if isDemoted && sent.Fitness != Fit { // A fit node serves every key, so its clients can stay
		d.cfg.OnDemoted()
	}
}

// recordOffer ignores a missing or delayed offer. The caller holds d.mu.
func (d *Directory) recordOffer(from unkai.NodeID, o offer) {
	known := d.offers[from]
	if o.BootID != 0 && o.BootID == d.cfg.BootID(from) && (o.BootID != known.BootID || o.Since > known.Since) {
		o.node = from
		d.offers[from] = o
	}
}

// refreshView returns a view that reflects the failures known at this moment.
func (d *Directory) refreshView() view {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.updateView()
	return d.view
}

// updateView selects the master. The caller holds d.mu.
func (d *Directory) updateView() {
	if fitness := d.cfg.Fitness(); fitness != d.own.Fitness {
		d.own.BootID = d.cfg.BootID(d.cfg.Self)
		d.own.Fitness = fitness
		d.own.Since = max(d.cfg.Now(), d.own.Since+1)
		d.needsSending.Notify()
	}
	members := d.cfg.Members()
	maps.DeleteFunc(d.offers, func(id unkai.NodeID, _ offer) bool { return !slices.Contains(members, id) })
	best := d.own
	d.view.others = nil
	for _, id := range members {
		o := d.offers[id]
		if o.Name != d.cfg.Name {
			continue
		}
		isDown := o.Fitness == Unfit || !d.cfg.IsReachable(id) || o.BootID != d.cfg.BootID(id)
		d.view.others = append(d.view.others, otherSentinel{o, isDown})
		if !isDown && compareOffers(o, best) < 0 {
			best = o
		}
	}
	if best.Fitness == Unfit || !d.hasAsked {
		best = offer{}
	}
	d.setMaster(best)
}

func (d *Directory) setMaster(master offer) {
	old := d.view.master
	d.view.master = master
	d.wasMaster = d.wasMaster || master.node == d.cfg.Self
	if master.node != old.node || master.Redis != old.Redis {
		close(d.view.changed)
		d.view.changed = make(chan struct{})
		d.cfg.Log.Info("the Sentinel master has changed", "from", cmp.Or(old.Redis, "none"), "to", cmp.Or(master.Redis, "none"))
	}
}

// WatchAvailability yields whether there is a master, at once and after each change, until ctx ends.
func (d *Directory) WatchAvailability(ctx context.Context) iter.Seq[bool] {
	return func(yield func(bool) bool) {
		for v := d.refreshView(); yield(v.hasMaster()); v = d.refreshView() {
			select {
			case <-v.changed:
			case <-ctx.Done():
				return
			}
		}
	}
}
