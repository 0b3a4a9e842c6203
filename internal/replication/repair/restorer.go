package repair

import (
	"context"
	"log/slog"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Restorer has damaged records of this node replaced by what the other replicas hold. It
// asks the managers for a new epoch of their buckets, so that nobody relies any more on
// what this replica has forgotten, and then has a round at each of the keys; see
// docs/decisions/recovery.md. Set the fields, then Run.
type Restorer struct {
	Self     unkai.NodeID
	Topology func() *topology.Topology
	Replica  *replica.Local
	// EnsureReplicated has a round at a key, and tells which ballot was promised for that.
	EnsureReplicated func(key []byte) (unkai.Ballot, error)
	// RenewEpochs has buckets get a new epoch.
	RenewEpochs func(ctx context.Context, r []topology.EpochRenewal) error
	Log         *slog.Logger

	due    time.Time // when a new epoch may be asked for
	pause  time.Duration
	at     int // with which corrupt key it goes on
	moves  map[unkai.Bucket]move
	warned bool
}

const (
	// restoreEvery is how often it is looked for damage that was noticed.
	restoreEvery = time.Second
	// restoreGather is how long damage that was noticed waits, so that one new epoch serves
	// for all that is found with it.
	restoreGather = 2 * time.Second
	// restorePause is how long it waits for the next new epoch, twice as long each time, up
	// to restoreRare: a disk that goes on falling apart must not keep the managers busy.
	restorePause = 10 * time.Second
	restoreRare  = 10 * time.Minute
	// restoreMoves is for how long a bucket on its way is left alone that others send: to have
	// a new epoch it would be sent back, and is to get one when it has arrived. Others may be
	// damaged, too, so that it never does.
	restoreMoves = time.Minute
	// restoreWork is for how long keys have rounds before others have their turn.
	restoreWork = time.Second
)

// move is that a bucket with something damaged is on its way: since which epoch, and since
// when that is known.
type move struct {
	since unkai.Epoch
	seen  time.Time
}

// Run restores until the context ends.
func (h *Restorer) Run(ctx context.Context) {
	tick := time.NewTicker(restoreEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		h.Step(ctx)
	}
}

// Step does what can be done now.
func (h *Restorer) Step(ctx context.Context) {
	corrupt := h.Replica.CorruptKeys()
	if len(corrupt) == 0 {
		h.due, h.pause, h.at, h.moves = time.Time{}, 0, 0, nil
		return
	}
	if h.Replica.HasTooManyCorrupt() && !h.warned {
		h.warned = true
		h.Log.Error("too many corrupt records to restore individually", "records", len(corrupt),
			"hint", "stop the node, replace the disk or empty its store, and restart it")
	}
	top := h.Topology()
	var renewals []topology.EpochRenewal
	var ready []replica.CorruptKey
	moves := map[unkai.Bucket]move{}
	for _, w := range corrupt {
		switch route := top.Route(w.Bucket); {
		case len(route.Members) == 1: // there is nobody else who has it
		case w.Epoch < route.Epoch:
			ready = append(ready, w)
		case route.Joining && h.arrives(top, w.Bucket, moves): // and then has a new epoch
		case len(renewals) == 0 || renewals[len(renewals)-1].Bucket != w.Bucket:
			renewals = append(renewals, topology.EpochRenewal{Bucket: w.Bucket, Epoch: w.Epoch})
		}
	}
	h.moves = moves
	if len(renewals) > 0 {
		h.renew(ctx, renewals)
	}
	h.restore(ctx, top, ready)
}

// arrives reports whether others may be expected to send a bucket to where it is on its
// way, and notes that in moves.
func (h *Restorer) arrives(top *topology.Topology, b unkai.Bucket, moves map[unkai.Bucket]move) bool {
	m, ok := h.moves[b]
	if since := top.Route(b).ChangedEpoch; !ok || m.since != since {
		m = move{since, time.Now()}
	}
	moves[b] = m
	return time.Since(m.seen) < restoreMoves && top.CanMigrateWithout(b, h.Self)
}

// renew asks for a new epoch, when it is time.
func (h *Restorer) renew(ctx context.Context, renewals []topology.EpochRenewal) {
	now := time.Now()
	if h.due.IsZero() {
		h.due = now.Add(restoreGather)
	}
	if now.Before(h.due) {
		return
	}
	h.pause = min(max(2*h.pause, restorePause), restoreRare)
	h.due = now.Add(h.pause)
	if err := h.RenewEpochs(ctx, renewals); err != nil && ctx.Err() == nil {
		h.Log.Warn("cannot restore corrupt records until the managers renew their buckets' epoch; retrying", "buckets", len(renewals), "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
	}
}

// restore has rounds at keys that may be restored.
func (h *Restorer) restore(ctx context.Context, top *topology.Topology, ready []replica.CorruptKey) {
	began := time.Now()
	for range ready {
		if ctx.Err() != nil || time.Since(began) > restoreWork {
			return
		}
		w := ready[h.at%len(ready)]
		h.at++
		if err := h.restoreOne(top, w); err != nil {
			h.Log.Debug("cannot restore a corrupt record yet; retrying", "key", w.Key, "err", err)
		}
	}
}

// restoreOne has a round at a key. After it this replica holds what is chosen; or nothing is
// held anywhere, and then what is damaged can be forgotten.
func (h *Restorer) restoreOne(top *topology.Topology, w replica.CorruptKey) error {
	key := []byte(w.Key)
	promised, err := h.EnsureReplicated(key)
	if err != nil {
		return err
	}
	return h.Replica.ReplaceWithEmpty(w, top.Space().Hash(key), top.Route(w.Bucket).Epoch, promised)
}
