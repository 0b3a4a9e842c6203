package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"unkai/internal/cluster/recovery"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/disk/salvage"
)

// This file connects the node to package recovery.

// openJournal finishes a committed recovery, and rejects a node that a recovery has fenced. openJournal also loads
// two records for the operator: whether the node has lost hints, and which replaced stores it has kept on disk.
func (n *instance) openJournal() error {
	journal, installed, err := recovery.OpenJournal(n.data.dir)
	if err != nil {
		return err
	}
	n.data.journal = journal
	n.hintLoss = recovery.OpenHintLoss(n.data.dir.HintLossFile(), n.cfg.Log)
	// With cfg.Restored, the node treats its directory as a snapshot that a recovery merges with those of other nodes.
	// An operator requests that with --restored, and may forget to remove the flag afterwards. The flag is left over if
	// the node last served with it, on these files and at this address, and then shut down gracefully. A copy for
	// staging has another address.
	n.data.restoredFlag = recovery.RestoredFlag{
		Journal: journal,
		Dir:     n.data.dir,
		Address: cmp.Or(n.servers.peerHostname(), n.servers.peerAddress()),
		IsSet:   n.data.carried.hasRestoredFlag,
	}
	// After a restart within the process, cfg.Restored comes from the recovery and not from the flag
	// (supervisor.go).
	if !n.data.carried.hasRestarted && n.data.restoredFlag.IsLeftOver() {
		n.cfg.Restored = false
		n.cfg.Log.Warn("ignoring --restored: the data directory is unchanged since this node last ran with it",
			"hint", "remove the setting")
	}
	if installed { // With Restored, the node would start another recovery
		n.cfg.Restored = false
		n.cfg.Log.Info("finished a recovery")
	}
	// With Restored, the node does not enter its old cluster. Only an operator's recovery lifts the fence.
	if journal.IsFenced() && !n.cfg.Restored {
		return fmt.Errorf("%s: %w", n.cfg.DataDir, recovery.ErrFenced)
	}
	return n.data.replaced.load(n.data.dir.StorePath())
}

func (n *instance) newParticipant(network peer.Network) *recovery.Participant {
	return recovery.New(recovery.Config{
		Self:         n.id,
		Dir:          n.data.dir,
		Journal:      n.data.journal,
		Members:      n.members,
		Network:      network,
		RPC:          n.rpc,
		Address:      n.servers.peerAddress,
		Join:         n.cfg.Join,
		Restored:     n.cfg.Restored,
		Unchanged:    n.data.restoredFlag.IsUnchanged(),
		StoreStatus:  n.storeStatus,
		MeasureSpace: n.data.measureSpace,
		Interrupt:    n.process.interrupt,
		OnPhase:      n.process.setPhase,
		NewID:        n.randomID,
		Now:          n.cfg.Now,
		Log:          n.cfg.Log,
	})
}

// recoveryOperator returns the interface through which an operator starts and follows a recovery.
func (k *keyService) recoveryOperator() *recovery.Operator {
	replicaOf := func(id kv.NodeID) recovery.KeyReader {
		switch p := k.servingComponents(); {
		case p == nil || !k.cluster.members.IsReachable(id):
			return nil
		case id == k.id:
			return p.Replica
		}
		return k.cluster.remotes.Get(id)
	}
	return &recovery.Operator{
		Participant:    k.cluster.recovery,
		Replica:        replicaOf,
		ResolveNode:    k.cluster.jobs.ResolveNode,
		ChangeTopology: k.cluster.members.ChangeTopology,
	}
}

// storeStatus returns what the node knows about the condition of its store. It does not read the store.
func (n *instance) storeStatus() recovery.StoreStatus {
	s := recovery.StoreStatus{IsMemory: n.cfg.Store == StoreMemory}
	damage := n.process.damage.Load()
	p := n.keys.components.Load()
	hasNoData := n.data.hasLostMemory() || n.members.KnownTopology() == nil
	switch {
	case damage != nil:
		s.Condition, s.Reason = damage.condition, damage.reason
		s.NeedsCopy = damage.needsCopy // A salvage must copy the records, which needs free space
	case n.members.Positions().IsOldCopy() && !hasNoData:
		s.Condition, s.Reason = oldCopy.condition, oldCopy.reason
	case p != nil:
		s.Corrupt = topology.NewBucketSet(p.Replica.CorruptBuckets())
		if s.Corrupt != nil {
			s.Reason = "the store has corrupt records"
		}
	case hasNoData:
		s.Condition, s.Reason = disaster.Empty, "the node has restarted without its data"
	default:
		// The store is not open yet, and a recovery waits for a node that reports that. It must not wait for one with
		// an old feature level, which never opens its store without a majority of the managers (raiseOldLevel).
		s.IsUnchecked = !s.IsMemory && !n.members.HasOldLevel()
	}
	return s
}

// inspectSnapshot finds out whether a restored store is damaged, before other nodes ask.
func (d *localData) inspectSnapshot() error {
	if !d.cluster.recovery.IsRestoring() || d.cluster.recovery.Pending() != nil || d.cfg.Store == StoreMemory {
		return nil
	}
	damage, err := d.tryOpenEngine(d.cluster.members.KnownTopology().Buckets)
	d.process.damage.Store(damage)
	return err
}

// runRecovery replaces the rest of the startup. It always returns an error, usually because the
// next step needs a restart.
func (n *instance) runRecovery(ctx context.Context) error {
	defer n.interruptOnFailure()()
	// A recovery can wait indefinitely, so Start may return now. That requires a topology, because the caller of Start
	// may use Node.Topology at once.
	if n.members.KnownTopology() != nil {
		n.process.onWaiting()
	}
	switch {
	case n.recovery.Pending() == nil:
		// The node has started with --restored, and waits for the other restored nodes.
		return n.recovery.GatherSnapshots(ctx)
	case n.data.hasLostMemory() && n.data.journal.HasInventory():
		// Other nodes may rely on records that this memory store has lost in a restart. A new request makes all
		// survivors take new inventories of their stores.
		return errors.Join(n.recovery.RenewRequest(), ErrRestart)
	}
	return n.recovery.Run(ctx, recoveringStore{localData: &n.data, buckets: n.recovery.Pending().Buckets})
}

// interruptOnFailure makes a fatal error end a wait of the startup, until stop is called.
func (n *instance) interruptOnFailure() (stop func()) {
	done := make(chan struct{})
	go func() {
		select {
		case err := <-n.process.Failed():
			n.process.interrupt(err)
		case <-done:
		}
	}()
	return func() { close(done) }
}

func logSalvage(log *slog.Logger, dir string, report salvage.Report) {
	log.Warn("salvaged the readable records of a damaged store",
		"store", dir, "reason", report.Reason, "records", report.Records, "kept", report.SetAsideIn,
		"hint", "check the disk; delete the kept files when you no longer need them")
}
