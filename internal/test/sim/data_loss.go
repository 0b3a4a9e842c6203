package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// This file injects two faults that lose a host's data: a restore from an old backup, and a wipe. The host may
// have had the only copy of a write to an always-writable key. recordLostCopies makes the checker allow that loss.
//
// Strong keys must survive, and an acknowledged write may be on only W replicas. canLoseHost therefore requires a
// settled, fully replicated cluster. replicaLost blocks the next loss until the cluster has recovered (hasRecovered).

// hostBackup is a copy of a host's data directory and disks.
type hostBackup struct {
	dir   string
	disk  *Disk
	hints *Disk
	id    kv.NodeID
	at    time.Time
}

// backUpHost copies the state of a running host.
func (sim *Simulation) backUpHost(h *host) {
	if h.endpoint == nil || sim.cfg.Memory || h.backup.id == h.endpoint.id && time.Since(h.backup.at) < 40*time.Second {
		return // Let the existing backup grow old
	}
	h.backups++
	c := hostBackup{filepath.Join(sim.cfg.Dir, fmt.Sprintf("%d.copy%d", h.number, h.backups)), h.engine.Durable(), h.durableDisks()[1], h.endpoint.id, time.Now()}
	if err := copyDataDir(h.dir, c.dir); err != nil {
		sim.fail(err)
		return
	}
	h.backup = c
}

// restoreOldBackup restarts a host from a backup of any age, and reports whether it could. The node must
// detect the rollback, provided that its peers have seen it since and are reachable.
func (sim *Simulation) restoreOldBackup() bool {
	i := slices.IndexFunc(sim.hosts, func(h *host) bool {
		return h.endpoint != nil && h.backup.id == h.endpoint.id
	})
	if i < 0 || slices.ContainsFunc(sim.hosts, (*host).isStalled) || sim.cutOff != nil || !sim.canLoseHost() {
		return false
	}
	h := sim.hosts[i]
	sim.logf("RESTORED host %d from a backup taken at %v", h.number, h.backup.at)
	sim.countFault("restored")
	sim.replicaLost = true
	sim.healPartitions()
	sim.crashHost(h)
	sim.recordLostCopies(h, "" /* onlyKey */, h.durableDisks())
	h.dir, h.disk, h.hints = h.backup.dir, h.backup.disk, h.backup.hints
	h.backup = hostBackup{}
	sim.startHost(h)
	return true
}

// tryWipeHost wipes h if the cluster can tolerate the loss, and reports whether it did.
func (sim *Simulation) tryWipeHost(h *host) bool {
	stalled := slices.ContainsFunc(sim.hosts, (*host).isStalled)
	if h.endpoint == nil || sim.cfg.Memory || stalled || sim.cutOff != nil || !sim.canLoseHost() {
		return false
	}
	sim.replicaLost = true
	sim.healPartitions()
	sim.wipeHost(h)
	return true
}

// wipeHost restarts h with empty disks and only its identity file.
func (sim *Simulation) wipeHost(h *host) {
	sim.logf("WIPED host %d", h.number)
	sim.countFault("wiped")
	sim.crashHost(h)
	sim.recordLostCopies(h, "" /* onlyKey */, h.durableDisks())
	dir := filepath.Join(sim.cfg.Dir, fmt.Sprintf("%d.%d.empty", h.number, h.boot))
	if err := copyOneFile(h.dir, dir, "node"); err != nil {
		sim.fail(err)
		return
	}
	h.dir, h.disk, h.hints, h.backup = dir, sim.newDisk(), sim.newDisk(), hostBackup{}
	sim.startHost(h)
}

// copyOneFile creates the directory to, with a copy of one file of from.
func copyOneFile(from, to, name string) error {
	data, err := os.ReadFile(filepath.Join(from, name))
	if err != nil {
		return fmt.Errorf("read identity file: %w", err)
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	if err := os.WriteFile(filepath.Join(to, name), data, 0o600); err != nil {
		return fmt.Errorf("write identity file: %w", err)
	}
	return nil
}
