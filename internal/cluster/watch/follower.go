package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// WatcherConfig is what a Follower needs.
type WatcherConfig struct {
	// Join are addresses of nodes, for when none is known.
	Join    []string
	Network Network
	Log     *slog.Logger
	// Clock is set to the cluster time that the nodes report. If it is nil, the follower keeps its own.
	Clock *clock.Clock
}

// Network is that of a gateway.
type Network interface {
	peer.Network
	// MarkStopping says that a run of a node is about to end.
	MarkStopping(id unkai.NodeID, run uint64)
}

// Watcher knows the cluster's topology without being a member.
type Watcher struct {
	cfg     WatcherConfig
	current atomic.Pointer[topology.Topology]
	first   chan struct{}            // closed when there is a topology
	hasTime atomic.Bool              // the last measurement of the cluster time was precise
	foreign atomic.Pointer[[]string] // see ForeignAddresses

	mu     sync.Mutex
	places map[unkai.NodeID]string
	sum    uint64
	asked  []unkai.NodeID // those that hold a question
	found  time.Time      // when the addresses of Join were tried last
	why    error          // nobody was there
}

const (
	listeners = 2 // nodes that are asked at once
	pause     = 100 * time.Millisecond
	maxPause  = 2 * time.Second
	findEvery = 500 * time.Millisecond
	findLimit = 2 * time.Second
	// The log says after so many attempts in vain that no node can be asked, and again.
	sayFirst = 3
	sayEvery = 20
)

// NewWatcher knows no topology yet: Run finds it.
func NewWatcher(cfg WatcherConfig) *Watcher {
	if cfg.Clock == nil {
		cfg.Clock = clock.New(func() int64 { return time.Now().UnixMilli() }, cfg.Log)
	}
	return &Watcher{cfg: cfg, first: make(chan struct{}), places: map[unkai.NodeID]string{}}
}

// Topology is the newest that is known; nil before there is one.
func (f *Watcher) Topology() *topology.Topology { return f.current.Load() }

// Ready is closed when there is a topology.
func (f *Watcher) Ready() <-chan struct{} { return f.first }

// ClusterID is the id of the cluster; 0: none has been found yet.
func (f *Watcher) ClusterID() uint64 {
	if top := f.Topology(); top != nil {
		return top.ClusterID
	}
	return 0
}

// Run follows the cluster until ctx ends.
func (f *Watcher) Run(ctx context.Context) {
	var all sync.WaitGroup
	for i := range listeners {
		all.Go(func() { f.listen(ctx, i == 0) })
	}
	all.Go(func() { f.probeJoinAddresses(ctx) })
	for ctx.Err() == nil {
		f.cfg.Clock.Update()
		sleep(ctx, time.Second)
	}
	all.Wait()
}

func (f *Watcher) listen(ctx context.Context, says bool) {
	wait := pause
	for tries := 1; ctx.Err() == nil; tries++ {
		id := f.take()
		var err error
		if id == 0 {
			err = f.find(ctx)
		} else {
			err = f.ask(ctx, id)
			f.give(id)
		}
		if err == nil {
			wait, tries = pause, 0
			continue
		}
		if says && (tries == sayFirst || tries%sayEvery == 0) && ctx.Err() == nil && !errors.Is(err, errAllAsked) {
			f.cfg.Log.Warn("cannot reach any node of the cluster; retrying", "err", err,
				"hint", "check that --join lists the --peer addresses of running nodes, and that --key or the certificate matches the cluster")
		}
		sleep(ctx, wait/2+rand.N(wait/2)) // thousands may have lost the same node
		wait = min(2*wait, maxPause)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}

// take is a node that is connected and that nobody listens to yet; 0: there is none. Any
// will do, so that followers spread.
func (f *Watcher) take() unkai.NodeID {
	f.mu.Lock()
	defer f.mu.Unlock()
	var able []unkai.NodeID
	for id := range f.places {
		if f.cfg.Network.IsAlive(id) && !slices.Contains(f.asked, id) {
			able = append(able, id)
		}
	}
	if len(able) == 0 {
		return 0
	}
	id := able[rand.IntN(len(able))]
	f.asked = append(f.asked, id)
	return id
}

func (f *Watcher) give(id unkai.NodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = slices.DeleteFunc(f.asked, func(x unkai.NodeID) bool { return x == id })
}

// errAllAsked: one node is enough, and so are those that are listened to.
var errAllAsked = errors.New("already subscribed to all connected nodes")

// find looks for nodes at the addresses of Join, unless there is one already.
func (f *Watcher) find(ctx context.Context) error {
	f.mu.Lock()
	busy := len(f.asked) > 0
	late := time.Since(f.found) > findEvery
	if !busy && late {
		f.found = time.Now()
	}
	why := f.why
	f.mu.Unlock()
	switch {
	case busy:
		return errAllAsked
	case !late:
		return why
	}
	var errs []error
	for _, addr := range f.cfg.Join {
		ctx, cancel := context.WithTimeout(ctx, findLimit)
		id, err := f.cfg.Network.Discover(ctx, addr)
		cancel()
		if err == nil {
			f.mu.Lock()
			f.places[id] = addr
			f.mu.Unlock()
			continue
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	why = nil
	if len(errs) == len(f.cfg.Join) {
		why = errors.Join(errs...)
	}
	f.mu.Lock()
	f.why = why
	f.mu.Unlock()
	return why
}

// ask asks a node what has changed, and waits until something has.
func (f *Watcher) ask(ctx context.Context, id unkai.NodeID) error {
	top := f.Topology()
	known, err := manager.EncodeVersion(top)
	if err != nil {
		return err
	}
	f.mu.Lock()
	q := question{KnownVersion: known, AddrsDigest: f.sum, NoWait: !f.hasTime.Load()}
	f.mu.Unlock()
	sent := f.cfg.Clock.Monotonic()
	a, err := f.put(ctx, id, q)
	if err != nil {
		return err
	}
	if a.StoppingBootID != 0 {
		f.cfg.Network.MarkStopping(id, a.StoppingBootID)
	}
	if err := f.learn(top, a, sent); err != nil {
		return err
	}
	f.move(a)
	return nil
}

func (f *Watcher) put(ctx context.Context, id unkai.NodeID, q question) (*answer, error) {
	text, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	reply, err := peer.CallSyncWithTimeout(ctx, askFor, f.cfg.Network, id, peer.MsgWatch, text)
	if err != nil {
		return nil, err
	}
	a := &answer{}
	if err := json.Unmarshal(reply, a); err != nil {
		return nil, fmt.Errorf("node %v: %w", id, err)
	}
	return a, nil
}

// learn keeps the newest topology and the time from the reply to a request sent at a monotonic time.
func (f *Watcher) learn(known *topology.Topology, a *answer, sent int64) (err error) {
	next := known
	if a.Update != nil {
		if next, err = manager.ApplyUpdate(known, a.Update); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	current := f.current.Load()
	if next == nil {
		return nil
	}
	if current != nil && current.ClusterID != next.ClusterID {
		return peer.ErrOtherCluster // the request was sent before a cluster was chosen
	}
	if a.Clock != nil { // before clients are admitted
		f.hasTime.Store(f.cfg.Clock.SyncToNode(sent, a.WaitedMillis, a.Clock))
	}
	if current == nil || current.Epoch < next.Epoch {
		f.current.Store(next)
	}
	if current == nil {
		close(f.first)
	}
	return nil
}

// move notes where the members are, and forgets who is none any more.
func (f *Watcher) move(a *answer) {
	if a.Addrs == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	places := map[unkai.NodeID]string{}
	for name, addr := range a.Addrs {
		if id, err := unkai.ParseNodeID(name); err == nil && addr != "" {
			places[id] = addr
			f.cfg.Network.SetAddr(id, addr)
		}
	}
	for id := range f.places {
		if places[id] == "" {
			f.cfg.Network.SetAddr(id, "")
		}
	}
	f.places, f.sum = places, a.AddrsDigest
}

// Flush is flush_all, at an instant in milliseconds since 1970; 0: now. Its error is ErrNotSent
// when that has certainly not happened.
func (f *Watcher) Flush(at int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), flushLimit)
	defer cancel()
	var errs []error
	for id := range f.known() {
		if !f.cfg.Network.IsAlive(id) {
			continue
		}
		a, err := f.put(ctx, id, question{FlushAt: &at})
		if err == nil && a.InDoubtReason != "" {
			return errors.New(a.InDoubtReason)
		}
		if err == nil || peer.MayHaveExecuted(err) {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, ErrNotSent)...)
}

const flushLimit = 12 * time.Second

// ErrNotSent says that no node could be asked.
var ErrNotSent = errors.New("could not send the flush to any node")

func (f *Watcher) known() map[unkai.NodeID]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.places)
}
