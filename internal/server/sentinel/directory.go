package sentinel

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/server/frontend"
)

const (
	// checkInterval is how soon subscribers learn what the failure detector knows.
	checkInterval = 100 * time.Millisecond
	// A node sends its offer when it changes, and repeats it after offerInterval.
	// The repetition reaches the nodes that have missed the change.
	offerInterval = time.Second
	// callTimeout limits each RPC to another node.
	callTimeout = 500 * time.Millisecond
	// witnessInterval is how often a node asks witnesses, while a switch waits for them.
	witnessInterval = 200 * time.Millisecond
)

// Fitness is how well a node can serve as the master. Nodes of other releases read the values.
type Fitness int

// The levels of fitness.
const (
	Unfit      Fitness = iota // Starting, stopping or without a quorum
	LastResort                // Slow, leaving the cluster or unreachable for clients
	Fit
)

// offer is what a process reports about itself. Without a Sentinel port, it sets only BootID.
type offer struct {
	node kv.NodeID
	// hasLapsed means that the node has been unreachable since the offer arrived.
	hasLapsed bool

	BootID   uint64  `json:"boot_id"` // Identifies the process; it changes with each restart
	Name     string  `json:"name"`    // The master name of its group
	Redis    string  `json:"redis"`   // Its advertised addresses
	Sentinel string  `json:"sentinel"`
	Fitness  Fitness `json:"fitness"`
	// Since is the cluster time at which Fitness last changed. It rises with each change.
	Since int64 `json:"since"`

	// Sequence rises with each change of the offer.
	Sequence uint64 `json:"sequence"`
	// Vote is the node that it prefers, and Master is the one that it names. Each may be 0.
	Vote   kv.NodeID `json:"vote,omitempty"`
	Master kv.NodeID `json:"master,omitempty"`
	// HasBadAddress means that other nodes cannot connect to Redis.
	HasBadAddress bool `json:"has_bad_address"`
}

// rank is higher for a better master. It orders by fitness, and then puts a node with a bad address last.
func (o offer) rank() int {
	if o.HasBadAddress && o.Fitness != Unfit {
		return 2*int(o.Fitness) - 1
	}
	return 2 * int(o.Fitness)
}

// offerMethod exchanges the offers of two nodes.
const offerMethod rpc.Method[offer, offer] = "sentinel_offer"

// compareOffers puts the best master first.
func compareOffers(a, b offer) int {
	return cmp.Or(cmp.Compare(b.rank(), a.rank()), cmp.Compare(a.Since, b.Since), cmp.Compare(a.node, b.node))
}

// Cluster connects a node to the other members.
type Cluster struct {
	Self        kv.NodeID
	RPC         *rpc.Endpoint
	Members     func() []kv.NodeID
	IsReachable func(kv.NodeID) bool
	BootID      func(kv.NodeID) uint64
	// Dial connects to the Redis port of another member.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

func (c Cluster) listReachablePeers() []kv.NodeID {
	return slices.DeleteFunc(c.Members(), func(id kv.NodeID) bool { return id == c.Self || !c.IsReachable(id) })
}

// Config connects a Directory to its node.
type Config struct {
	Cluster
	Name string
	// Redis and Sentinel are the advertised addresses. An empty host means the one that the client used.
	Redis    string
	Sentinel string
	// IsTranslated means that an operator has set Redis, which may therefore work only for clients.
	IsTranslated bool

	Fitness func() Fitness
	// OnDemoted runs when this node is neither fit nor the master any more, after it has notified the other nodes.
	// It drains the node's Redis connections.
	OnDemoted func()
	Now       func() int64
	Log       *slog.Logger
}

// Directory tracks the nodes that have a Sentinel port, and selects the master.
//
// Each node computes its view from the offers that it has. agreement.go counts the votes.
//
// A connection of a multiplexer reports a fixed role, master or replica, so Run drains a connection whose role no
// longer fits the view.
type Directory struct {
	cfg          Config
	needsSending wait.Signal // Notified when own changes
	multiplexers multiplexers
	address      addressCheck

	mu          sync.Mutex // Guards the fields below
	own         offer
	offers      map[kv.NodeID]offer // Of other nodes
	hasAsked    bool                // It has exchanged offers while not Unfit; before, it would vote for itself
	wasMaster   bool                // OnDemoted is due when another node is the master
	unconfirmed []kv.NodeID         // The rivals about which to ask witnesses
	view        view
}

// NewDirectory must be called before the network starts.
func NewDirectory(cfg Config) *Directory {
	d := &Directory{
		cfg:          cfg,
		needsSending: wait.NewSignal(),
		own:          offer{node: cfg.Self, Name: cfg.Name, Redis: cfg.Redis, Sentinel: cfg.Sentinel, Sequence: 1},
		multiplexers: multiplexers{conns: map[*frontend.Conn]multiplexerConn{}},
		offers:       map[kv.NodeID]offer{},
		view:         view{changed: make(chan struct{})},
	}
	offerMethod.Handle(cfg.RPC, func(from kv.NodeID, o offer) (offer, error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.recordOffer(from, o)
		if d.hasAsked {
			d.updateView()
		}
		return d.own, nil
	})
	multiplexerMethod.Handle(cfg.RPC, d.describeMultiplexer)
	serveWitnessRequests(cfg.Cluster)
	serveProbeRequests(cfg.Cluster)
	return d
}

// AssistSentinels replaces NewDirectory on a node without a Sentinel port. The node declines offers, so that
// each other node sends only one. It serves as a witness and probes addresses.
func AssistSentinels(c Cluster) {
	offerMethod.Handle(c.RPC, func(kv.NodeID, offer) (offer, error) { return offer{BootID: c.BootID(c.Self)}, nil })
	serveWitnessRequests(c)
	serveProbeRequests(c)
}

// Run keeps the directory current until ctx ends.
func (d *Directory) Run(ctx context.Context) {
	var loops sync.WaitGroup // A call to a frozen node must not delay the others
	defer loops.Wait()
	repeat := func(interval time.Duration, step func(context.Context)) {
		loops.Go(func() {
			for range wait.Ticks(ctx.Done(), interval) {
				step(ctx)
			}
		})
	}
	repeat(checkInterval, func(context.Context) { d.multiplexers.drainOutdated(d.refreshView()) })
	repeat(witnessInterval, d.askWitnesses)
	repeat(probeInterval, d.checkAddress)
	for d.needsSending.Wait(ctx.Done(), time.After(offerInterval)) {
		d.Announce(ctx)
	}
}

// Announce exchanges offers with the reachable nodes.
func (d *Directory) Announce(ctx context.Context) {
	d.mu.Lock()
	d.updateView()
	sent := d.own
	peers := slices.DeleteFunc(d.cfg.listReachablePeers(), func(id kv.NodeID) bool {
		o := d.offers[id]
		return o.Name != d.cfg.Name && o.BootID == d.cfg.BootID(id) // That process is known to be outside the group
	})
	d.mu.Unlock()

	responses := offerMethod.CallAll(ctx, d.cfg.RPC, peers, nil, callTimeout, sent)

	d.mu.Lock()
	for i, o := range responses {
		d.recordOffer(peers[i], o)
	}
	if sent.Fitness != Unfit {
		d.hasAsked = true
	}
	d.updateView()
	// The other nodes must learn of this node's fitness before its clients are drained. If the fitness has changed
	// during the exchange, the demotion therefore waits for the next call.
	hasSentFitness := d.own.Since == sent.Since
	isDemoted := d.wasMaster && !d.view.isMaster() && hasSentFitness
	if isDemoted {
		d.wasMaster = false
	}
	d.mu.Unlock()
	if isDemoted && sent.Fitness != Fit { // A fit node serves every key, so its clients can stay
		d.cfg.OnDemoted()
	}
}

// recordOffer stores a node's offer if it comes from the node's current process and is newer than the known one. A
// repetition of a lapsed offer makes that offer valid again. After a failed call, o is the zero value and is ignored.
// The caller holds d.mu.
func (d *Directory) recordOffer(from kv.NodeID, o offer) {
	known := d.offers[from]
	isNewer := o.BootID != known.BootID || o.Since > known.Since || o.Sequence > known.Sequence
	isRenewal := known.hasLapsed && o.Since == known.Since && o.Sequence == known.Sequence
	isFromCurrentProcess := o.BootID != 0 && o.BootID == d.cfg.BootID(from)
	if isFromCurrentProcess && (isNewer || isRenewal) {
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

// updateView selects the master. Its arguments are nodes that witnesses have just found down. The caller
// holds d.mu.
func (d *Directory) updateView(witnessed ...kv.NodeID) {
	before := d.own
	d.updateFitness()
	next := view{others: d.listOthers(), changed: d.view.changed}
	e := d.castVote(next.others)
	e.witnessed = witnessed
	// A majority of the eligible nodes decides. Without one, a unanimous vote of the reachable nodes suffices once
	// witnesses have found all rivals down. agreement.go also handles a split vote.
	master, needsWitnesses := e.decide()
	d.unconfirmed = nil
	if needsWitnesses {
		d.unconfirmed = e.rivals
	}
	next.self = member{d.own}
	for _, m := range next.listMembers() {
		if m.node == master {
			next.master = m.offer
		}
	}
	d.own.Master = next.master.node
	if d.own != before {
		d.own.Sequence++
		d.needsSending.Notify()
	}
	d.setView(next)
}

func (d *Directory) updateFitness() {
	d.own.BootID = d.cfg.BootID(d.cfg.Self)
	fitness := d.cfg.Fitness()
	d.own.HasBadAddress = d.address.cause.Load() != nil
	if d.own.HasBadAddress {
		fitness = min(fitness, LastResort)
	}
	if fitness != d.own.Fitness {
		d.own.Fitness = fitness
		d.own.Since = max(d.cfg.Now(), d.own.Since+1)
	}
}

// listOthers returns the other nodes of the Sentinel group, and drops the offers of former members.
func (d *Directory) listOthers() (others []member) {
	ids := d.cfg.Members()
	maps.DeleteFunc(d.offers, func(id kv.NodeID, _ offer) bool { return !slices.Contains(ids, id) })
	for _, id := range ids {
		o := d.offers[id]
		if o.Name != d.cfg.Name {
			continue
		}
		o.hasLapsed = o.hasLapsed || !d.cfg.IsReachable(id) || o.BootID != d.cfg.BootID(id)
		d.offers[id] = o
		others = append(others, member{o})
	}
	return others
}

// castVote sets this node's vote, and returns it with those of the others.
func (d *Directory) castVote(others []member) election {
	e := election{current: d.view.master.node, eligible: 1 + len(others)}
	for _, m := range others {
		if !m.hasLapsed && m.Vote != 0 {
			e.voters = append(e.voters, m.offer)
		}
	}
	best := e.selectCandidate(append([]member{{d.own}}, others...))
	d.own.Vote = 0
	if d.hasAsked {
		d.own.Vote = best.node
	}
	e.own = d.own
	for _, m := range others {
		if m.hasLapsed && compareOffers(m.offer, best) < 0 {
			e.rivals = append(e.rivals, m.node)
		}
	}
	return e
}

// setView wakes the watchers of the old view if clients can see a difference. The caller holds d.mu.
func (d *Directory) setView(next view) {
	old := d.view
	if !next.looksLike(old) {
		next.changed = make(chan struct{})
		close(old.changed)
	}
	d.view = next
	d.wasMaster = d.wasMaster || next.isMaster()
	if !next.hasSameMaster(old) {
		d.cfg.Log.Info("the Sentinel master has changed",
			"from", cmp.Or(old.master.Redis, "none"), "to", cmp.Or(next.master.Redis, "none"))
	}
}

// IsMaster reports whether this node names itself as the master.
func (d *Directory) IsMaster() bool { return d.refreshView().isMaster() }

// WatchAvailability yields whether there is a master, at once and after each change of the view, until ctx ends.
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
