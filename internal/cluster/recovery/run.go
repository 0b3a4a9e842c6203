package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store"
)

// This file takes one survivor through a recovery. The survivor takes an inventory of its store, fetches those of
// the others, computes the plan, and merges its share of the buckets. It commits when all survivors have merged. No
// node leads: the survivors poll each other, and each poll also carries the request. The Journal persists each
// step, so the recovery resumes after a restart. To commit, the survivor marks its outcome in the Journal and
// restarts. That start installs the new topology.

const pollMethod rpc.Method[poll, *progress] = "recovery_poll"

// pollInterval is the pause before a survivor asks the others for their progress again.
const pollInterval = 200 * time.Millisecond

// poll passes a request to another survivor and asks for its progress.
type poll struct {
	Request       *disaster.Request `json:"request"`
	Address       string            `json:"address"` // The sender's, which may have changed
	WantInventory bool              `json:"want_inventory,omitempty"`
}

// progress is the response to a poll. It refers to the poll's request.
type progress struct {
	// Later is a request that replaces the one in the poll. Finished means that the node has
	// finished such a request.
	Later     *disaster.Request   `json:"later,omitempty"`
	Finished  bool                `json:"finished,omitempty"`
	Inventory *disaster.Inventory `json:"inventory,omitempty"` // If the poll wants it and the node has taken it
	Merged    bool                `json:"merged,omitempty"`    // The node has merged, or installed the outcome
	Cancelled bool                `json:"cancelled,omitempty"`
	Obstacle  *api.NextStep       `json:"obstacle,omitempty"` // What an operator must do to unblock the node
}

func (p *Participant) handlePoll(from kv.NodeID, in poll) (*progress, error) {
	if in.Request == nil {
		return nil, errors.New("invalid request")
	}
	p.contacts.add(from, in.Address)
	// acceptRequest persists a new request and restarts the node. It ignores a known or outdated request.
	if err := p.acceptRequest(in.Request); err != nil {
		return nil, err
	}
	out := &progress{Obstacle: p.ownObstacle.Load()}
	s := p.cfg.Journal.load()
	top := p.cfg.Members.KnownTopology()
	switch {
	case top != nil && top.Recovery.ID == in.Request.ID:
		out.Merged = true
	case s.Cancelled != nil && s.Cancelled.ID == in.Request.ID:
		out.Cancelled = true
	case s.Request == nil:
		out.Finished = true
	case s.Request.ID != in.Request.ID:
		out.Later = s.Request
	case in.WantInventory:
		out.Inventory = s.Inventory
	default:
		out.Merged = s.hasMerged()
	}
	return out, nil
}

// Store gives a recovery access to the node's records. The node closes the engine.
type Store interface {
	// Open opens the store, and salvages it if it is damaged.
	Open(context.Context) (store.Engine, error)
	// Rebuild replaces the open store with one that holds only its readable records.
	Rebuild(context.Context) (store.Engine, error)
}

// Run takes the node through the pending recovery. It returns when ctx ends, which a commit or a
// later request causes, or when the node's own disk fails.
func (p *Participant) Run(ctx context.Context, st Store) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Polling starts first, because it also delivers the request.
	merged := &survivorWait{isDone: func(r *progress) bool { return r.Merged }}
	wg.Go(func() {
		if p.pollSurvivors(ctx, merged) == nil {
			err := p.cfg.Journal.advance(p.pending, func(s *state) { s.Committed = true })
			p.interruptAfter(err, ErrRestart)
		}
	})
	if err := p.mergeOwnShare(ctx, st); err != nil && !errors.Is(err, errReplaced) {
		return err
	}
	for range wait.Ticks(ctx.Done(), pollInterval) {
		p.cfg.OnPhase(merged.describe("merge its buckets"))
	}
	return ctx.Err()
}

// mergeOwnShare runs the steps from the inventory to the merge that the journal lacks.
func (p *Participant) mergeOwnShare(ctx context.Context, st Store) error {
	req := p.pending
	p.cfg.OnPhase("recovering: opening the store")
	engine, err := st.Open(ctx)
	if err == nil && !p.cfg.Journal.HasInventory() {
		engine, err = p.takeInventory(ctx, st, engine)
	}
	if err != nil {
		return err
	}
	p.Records.Serve(engine, req.Buckets, req.ID)
	if p.cfg.Journal.load().hasMerged() {
		return nil
	}
	var inventories []disaster.Inventory
	err = p.pollSurvivors(ctx, &survivorWait{wantInventory: true, isDone: func(r *progress) bool {
		if r.Inventory != nil {
			inventories = append(inventories, *r.Inventory)
		}
		return r.Inventory != nil
	}})
	if err != nil {
		return err
	}
	// NewPlan is deterministic, so all survivors compute the same plan from the same inventories.
	plan, err := disaster.NewPlan(req, inventories)
	if err != nil {
		return fmt.Errorf("plan the recovery: %w", err)
	}
	m := merger{
		records:    p.Records,
		requestID:  req.ID,
		plan:       plan,
		onPhase:    p.cfg.OnPhase,
		onObstacle: p.ownObstacle.Store,
	}
	if err := m.mergeBuckets(ctx, p.cfg.Self); err != nil {
		return err
	}
	return p.cfg.Journal.advance(req, func(s *state) {
		s.Outcome = &outcome{
			Request: req, Topology: plan.Next.Encode(), Counter: plan.Counter, Members: plan.Base.NodeIDs(),
		}
	})
}

// survivorWait is a condition that every survivor must reach.
type survivorWait struct {
	wantInventory bool
	isDone        func(*progress) bool

	mu      sync.Mutex // Guards the fields below
	blocker kv.NodeID  // A survivor that has not reached it; an unreachable one if there is any
	isDown  bool       // blocker is unreachable
}

func (w *survivorWait) describe(work string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isDown {
		return fmt.Sprintf("recovering: waiting for node %v to respond; if it will never return, repeat 'unkai recover' and add it to --lost",
			w.blocker)
	}
	return fmt.Sprintf("recovering: waiting for node %v to %s", w.blocker, work)
}

// pollSurvivors returns nil once every survivor, including this node, has met w.
func (p *Participant) pollSurvivors(ctx context.Context, w *survivorWait) error {
	remaining := p.pending.SurvivorIDs()
	for {
		p.connectSurvivors(ctx)
		in := poll{Request: p.pending, Address: p.cfg.Address(), WantInventory: w.wantInventory}
		var down, busy []kv.NodeID
		var obstacle *api.NextStep
		for i, r := range pollMethod.CallAll(ctx, p.cfg.RPC, remaining, nil, peer.DefaultCallTimeout, in) {
			if r == nil {
				down = append(down, remaining[i])
			} else if !w.isDone(r) {
				busy = append(busy, remaining[i])
				obstacle = cmp.Or(obstacle, r.Obstacle)
				p.followLaterRequest(r)
			}
		}
		p.anyObstacle.Store(obstacle)
		remaining = slices.Concat(down, busy)
		if len(remaining) == 0 {
			return nil
		}
		w.mu.Lock()
		w.blocker = remaining[0]
		w.isDown = len(down) > 0
		w.mu.Unlock()
		if w.wantInventory {
			p.cfg.OnPhase(w.describe("read its store"))
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// connectSurvivors dials the unreachable survivors. If their addresses have changed during the
// recovery, it finds them through their polls, their host names or the seeds.
func (p *Participant) connectSurvivors(ctx context.Context) {
	var names []string
	book := p.cfg.Members.Addresses()
	for _, id := range p.pending.SurvivorIDs() {
		if id == p.cfg.Self || p.cfg.Network.IsAlive(id) {
			continue
		}
		p.cfg.Network.SetAddr(id, cmp.Or(p.contacts.get(id), p.pending.Survivors[id]))
		names = append(names, p.cfg.Join...)
		names = append(names, book[id].HostPort)
	}
	if len(names) == 0 {
		p.connectedAt.Store(new(time.Now()))
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
	peer.FanOut(ctx, names, time.Second, func(ctx context.Context, name string) error {
		id, err := p.cfg.Network.Discover(ctx, name)
		if err == nil {
			p.contacts.add(id, name)
		}
		return err // The next poll retries
	})
}

// followLaterRequest reacts to a survivor that has cancelled the request or has a later one.
//
// With AwaitOthers, the absent members are late instead of lost. If a later request has left this node out of such
// a restore, the node restarts as if with --restored, and its snapshot is merged afterwards.
func (p *Participant) followLaterRequest(r *progress) {
	switch {
	case r.Cancelled:
		if _, err := p.dropRequest(p.pending, func(s *state) bool { return !s.hasMerged() }); err != nil {
			p.cfg.Interrupt(err)
		}
	case r.Later != nil && r.Later.Includes(p.cfg.Self):
		if err := p.acceptRequest(r.Later); err != nil {
			p.cfg.Interrupt(err)
		}
	case r.Finished && p.pending.AwaitOthers: // The others have finished a restore without this snapshot
		err := p.cfg.Journal.advance(p.pending, func(s *state) { s.setRequest(nil) })
		p.interruptAfter(err, ErrRestartRestored)
	}
}

// RenewRequest replaces the pending request with an equal one, so that all survivors take new
// inventories. It is for a memory store that has lost its records in a restart.
func (p *Participant) RenewRequest() error {
	req := *p.pending
	req.Number++
	req.ID = p.newRequestID()
	req.Replaces = listReplaced(p.pending)
	return p.acceptRequest(&req)
}

// newRequestID returns a random ID. It sets the lowest bit so that the ID is never 0, which means
// "no recovery" in the topology and in RecordServer.Serve.
func (p *Participant) newRequestID() uint64 { return p.cfg.NewID() | 1 }
