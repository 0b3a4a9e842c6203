package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/store"
	"unkai/internal/store/datadir"
)

// A node must never use a ballot twice, even across restarts. It therefore writes an upper bound for its ballot
// counters to the data directory before it uses them. That bound is the ballot reservation.

// lostBallotsMargin covers the ballots that this node may have sent to other replicas without storing
// them. loadBallots skips this many counters when it rebuilds a reservation, so that none of them is used again.
// A reservation grows in steps of 2^26 counters, or 2^30 in early releases, so the margin spans at least 64 steps.
const lostBallotsMargin = 1 << 36

// loadBallots returns a counter above which this node has used no ballot. It rebuilds a reservation
// that is missing or outdated.
func (d *localData) loadBallots(ctx context.Context) (uint64, error) {
	file := d.dir.BallotFile()
	counter, isCurrent, err := file.Load()
	if err != nil || isCurrent {
		return counter, err
	}
	top := d.cluster.members.Topology()
	stored, err := findHighestCounter(ctx, d.store.engine, top.Buckets)
	if err != nil {
		return 0, fmt.Errorf("rebuild the ballot reservation: %w", err)
	}
	// A single node with a memory store keeps its seat over a restart. Its empty store then does not show that it
	// has used no ballot.
	keepsSeatWithoutData := d.cfg.Store == StoreMemory && len(top.Nodes) == 1 && !d.dir.IsNew()
	counter = max(counter, stored)
	if counter == 0 && !keepsSeatWithoutData {
		return 0, file.Reserve(1) // A new node. The next start needs no scan.
	}
	d.cfg.Log.Warn("rebuilt the ballot reservation, which was missing or outdated", "data", d.cfg.DataDir,
		"hint", "no data is affected; do not delete or restore single files of a data directory")
	counter = max(counter, register.ClockCounter(d.cfg.Now())) + lostBallotsMargin
	return counter, file.Reserve(counter)
}

// ballotReserver writes the ballot reservation. While that fails, the node reports itself as at risk,
// and other replicas coordinate its keys.
type ballotReserver struct {
	file    datadir.BallotFile
	members *membership.Membership

	mu      sync.Mutex
	highest uint64 // A retry must not overwrite a later reservation
}

func (n *instance) newBallotReserver() *ballotReserver {
	return &ballotReserver{file: n.data.dir.BallotFile(), members: n.members}
}

func (r *ballotReserver) reserve(upTo uint64) error {
	if err := r.write(upTo); err != nil {
		r.members.ReportFailedWrite("ballots", err, func() error { return r.write(upTo) })
		return coordinator.WrapTooFewReplicas(err)
	}
	return nil
}

func (r *ballotReserver) write(upTo uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.highest = max(r.highest, upTo)
	return r.file.Reserve(r.highest)
}

// findHighestCounter returns the highest ballot counter in a store. It skips corrupt records.
func findHighestCounter(ctx context.Context, engine store.Engine, buckets int) (highest uint64, err error) {
	for i := range buckets {
		b := kv.Bucket(i)
		highest = max(highest, store.ReadBounds(engine, b).MaxCounter())
		for e, err := range engine.ScanHeads(b, []store.HashRange{{Last: math.MaxUint64}}) {
			switch {
			case errors.Is(err, store.ErrCorrupt):
			case err != nil || ctx.Err() != nil:
				return 0, errors.Join(err, ctx.Err())
			default:
				highest = max(highest, e.Record.Ballot.Counter())
			}
		}
	}
	return highest, nil
}
