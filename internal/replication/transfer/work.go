package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/wait"
)

// Run works until the context ends.
func (m *Migrator) Run(ctx context.Context) {
	m.init()
	defer m.running.Wait()
	for interval := turn; ctx.Err() == nil; {
		pending := m.work(ctx)
		switch failed, busy := m.tell(); {
		case pending || busy:
			interval = min(2*interval, longTurn)
		case failed:
			interval = min(2*interval, look)
		case m.forgotten():
			interval = lookIdle
		default:
			interval = look
		}
		tick := time.NewTimer(interval)
		select {
		case <-ctx.Done():
			tick.Stop()
			return
		case <-m.changed:
			tick.Stop()
			interval = turn
		case <-tick.C:
		}
	}
}

// departure is that a bucket of which this node is a present replica is on its way.
type departure struct {
	bucket unkai.Bucket
	since  unkai.Epoch
	turn   int // whose it is to send it: 0 is the first
}

// work begins what the topology asks for, as far as it can be done now, and does not wait
// for the end of it: a joining replica may be slow, and others set out meanwhile. It reports
// whether there are buckets that another replica is to send first.
func (m *Migrator) work(ctx context.Context) (pending bool) {
	m.init()
	top := m.Topology()
	m.forget(ctx, top)
	if top.Job != nil && top.Job.Paused {
		return false
	}
	todo := m.departures(top)
	if len(todo) == 0 {
		return false
	}
	// First those that this node coordinates: the others wait until it has sent
	// them, and mostly find that nothing is left to send.
	slices.SortStableFunc(todo, func(a, b departure) int { return a.turn - b.turn })
	m.Buckets.WaitForInFlight()
	own := 0
	for own < len(todo) && todo[own].turn == 0 {
		own++
	}
	if !m.begin(ctx, todo[:own]) {
		return false
	}
	others := todo[own:]
	if m.send == nil && len(others) > 0 { // of these most have to wait
		top = m.Topology()
		now := m.wait(ctx, top, others)
		pending = len(now) < len(others)
		others = m.sameContent(ctx, top, now)
	}
	m.begin(ctx, others)
	return pending
}

// departures are the buckets that this node has not transferred and does not send yet, without
// those that have failed just now. What it had transferred is looked at again when a newcomer
// was away since: it lacks what clients wrote meanwhile.
func (m *Migrator) departures(top *topology.Topology) (todo []departure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for b := range top.Buckets {
		bucket := unkai.Bucket(b)
		r := top.Route(bucket)
		if !r.Joining || !slices.Contains(r.CurrentReplicas(), m.Self) {
			continue
		}
		s := &m.states[b]
		if s.sending {
			continue
		}
		if s.since != r.ChangedEpoch {
			s.migration = migration{since: r.ChangedEpoch, backoff: wait.Backoff{Min: turn, Max: look}}
		}
		if time.Now().Before(s.retryAt) {
			continue
		}
		if m.send == nil && m.misses(r) {
			s.transferred = false
		}
		if !s.transferred {
			todo = append(todo, departure{bucket, r.ChangedEpoch, slices.Index(r.Members, m.Self)})
		}
	}
	return todo
}

// begin begins to send buckets, not too many at once. It reports false when no more is to
// be sent now.
func (m *Migrator) begin(ctx context.Context, todo []departure) bool {
	top := m.Topology()
	for _, d := range todo {
		if !m.place(ctx, d.bucket) {
			return false
		}
		if now := m.Topology(); now != top {
			top = now // other buckets have been switched; this one may be on its way still
			m.forget(ctx, top)
		}
		if ctx.Err() != nil || top.Job != nil && top.Job.Paused {
			m.leave(d.bucket)
			return false
		}
		m.running.Go(func() {
			defer m.leave(d.bucket)
			m.one(ctx, d.bucket, d.since)
		})
	}
	return true
}

// place waits until there is room for one more bucket, and takes it. It reports false when
// the context has ended before.
func (m *Migrator) place(ctx context.Context, b unkai.Bucket) bool {
	for {
		m.mu.Lock()
		free := m.sending < max(2, atOnce/max(1, len(m.Topology().Nodes)-1))
		if free {
			m.states[b].sending = true
			m.sending++
		}
		m.mu.Unlock()
		if free {
			return true
		}
		select {
		case <-m.ended:
		case <-ctx.Done():
			return false
		}
	}
}

func (m *Migrator) leave(b unkai.Bucket) {
	m.mu.Lock()
	m.states[b].sending = false
	m.sending--
	m.mu.Unlock()
	m.ended.Notify()
}

// one tries to send one bucket.
func (m *Migrator) one(ctx context.Context, b unkai.Bucket, since unkai.Epoch) {
	send := m.send
	if send == nil {
		send = m.transferBucket
	}
	bytes, err := send(ctx, b, since)
	if err == nil {
		m.markTransferred(b, bytes)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.states[b]
	s.retryAt, s.stuck = time.Now().Add(s.backoff.Next()), hasLasted(&s.failingSince)
	m.failures++
	m.last = fmt.Errorf("bucket %d: %w", b, err)
}

// tell says how many buckets could not be sent since the last time, in one line: there
// may be thousands. It reports whether some could not, and whether some are being sent.
func (m *Migrator) tell() (failed, busy bool) {
	m.mu.Lock()
	n, last := m.failures, m.last
	m.failures, m.last = 0, nil
	busy = m.sending > 0
	m.mu.Unlock()
	if n > 0 {
		m.Log.Debug("failed to send buckets to their new replicas; retrying", "buckets", n, "one", last)
	}
	return n > 0, busy
}
