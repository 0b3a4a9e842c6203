package sim

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// checksumLen is the length of the checksum that ends an encoded record.
const checksumLen = 4

// corruptionError returns the error for a read of a corrupt record.
func (h *storedRecord) corruptionError(key string) error {
	if _, err := store.DecodeRecord([]byte(key), h.corrupt); err != nil {
		return fmt.Errorf("simulated disk: %w", err)
	}
	panic("corrupt record decoded without error")
}

// flipBits corrupts the record, or with valueOnly just its value and causal metadata.
func (h *storedRecord) flipBits(rng *rand.Rand, key string, valueOnly bool) {
	encoded := store.AppendRecord(nil, []byte(key), &h.record)
	from, end := 0, 8*len(encoded)
	if n := h.record.Len(); valueOnly && n > 0 {
		h.valueOnly = true
		end -= 8 * checksumLen
		from = end - 8*n
	}
	for {
		h.corrupt = bytes.Clone(encoded)
		for range 1 + rng.IntN(3) {
			bit := from + rng.IntN(end-from)
			h.corrupt[bit/8] ^= 1 << (bit % 8)
		}
		if _, err := store.DecodeRecord([]byte(key), h.corrupt); errors.Is(err, store.ErrCorrupt) {
			return
		}
	}
}

// Corrupt flips bits in one durable record of a bucket and returns its key, or "" if it found none.
// Latent corruption is visible only after the disk is reopened, as if the record were cached. With
// valueOnly, Head does not detect the corruption.
func (e *Engine) Corrupt(rng *rand.Rand, b kv.Bucket, latent, valueOnly bool) (key string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dead {
		return ""
	}
	keys := slices.Sorted(maps.Keys(e.disk.bucket(b).records))
	if len(keys) == 0 {
		return ""
	}
	key = keys[rng.IntN(len(keys))]
	if e.unsynced[bucketKey{b, key}] > 0 {
		return "" // About to be overwritten
	}
	if _, ok := e.applied.bucket(b).records[key]; !ok {
		return "" // About to be removed
	}
	h := e.disk.bucket(b).records[key]
	h.flipBits(rng, key, valueOnly)
	e.disk.bucket(b).records[key] = h
	if !latent {
		e.applied.bucket(b).records[key] = h
	}
	return key
}

// SetFull sets whether the engine rejects writes that need more space.
func (e *Engine) SetFull(full bool) {
	e.mu.Lock()
	e.full = full
	e.mu.Unlock()
}

func (e *Engine) isFull() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.full
}

func (d *Disk) hasCorruption(b kv.Bucket) bool {
	for _, h := range d.bucket(b).records {
		if h.corrupt != nil {
			return true
		}
	}
	return false
}

// hasCorruption reports whether h has a corrupt record in b, latent or not.
func (h *host) hasCorruption(b kv.Bucket) bool {
	e := h.engine
	if e == nil {
		return h.disk.hasCorruption(b)
	}
	e.mu.Lock() // The engine may be writing to h.disk
	defer e.mu.Unlock()
	return h.disk.hasCorruption(b) || h.endpoint != nil && (e.disk.hasCorruption(b) || e.applied.hasCorruption(b))
}

// hasAnyCorruption reports whether a host other than except, which may be nil, has a corrupt
// record.
func (sim *Simulation) hasAnyCorruption(except *host) bool {
	for b := range kv.Bucket(buckets) {
		if sim.hasCorruptionIn(b, except) {
			return true
		}
	}
	return false
}

func (sim *Simulation) hasCorruptionIn(b kv.Bucket, except *host) bool {
	return slices.ContainsFunc(sim.hosts, func(o *host) bool { return o != except && o.hasCorruption(b) })
}

// newestTopology returns the latest topology of any running node, or nil if none runs.
func (sim *Simulation) newestTopology() (top *topology.Topology) {
	for _, h := range sim.hosts {
		if n, _ := h.runningNode(); n != nil {
			if t := n.Topology(); top == nil || t.Epoch > top.Epoch {
				top = t
			}
		}
	}
	return top
}

// hasRecovered reports whether every lost replica has been restored. Only then may another be lost:
// an acknowledged write may be on only W replicas.
func (sim *Simulation) hasRecovered() bool {
	awaitsDetection := sim.resumed != nil && !sim.resumed.dead
	if sim.replicaLost && !awaitsDetection && sim.describeUnsettled() == "" &&
		sim.newestTopology().CountUnderReplicated() == 0 {
		sim.replicaLost = false
	}
	return !sim.replicaLost
}

// canLoseHost reports whether the cluster tolerates the loss of one host's data. It checks every
// replica set, because a cancelled job can leave sets of one in a cluster of three.
func (sim *Simulation) canLoseHost() bool {
	if !sim.hasRecovered() || sim.describeUnsettled() != "" || sim.hasAnyCorruption(nil) {
		return false
	}
	top := sim.newestTopology()
	return top.CountUnderReplicated() == 0 && !slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Replicas) < 3 })
}

// corruptRecords corrupts one record of h, or sometimes one per bucket. It skips buckets that are
// corrupt on another host, which would exceed the fault tolerance.
// With in-memory stores, one host at a time may have corrupt records. exposeCorruption may restart that host, which
// then loses all its buckets.
func (sim *Simulation) corruptRecords(h *host) {
	r := sim.bus.rng
	n, _ := h.runningNode()
	if n == nil || h.endpoint == nil || !sim.hasRecovered() || sim.cfg.Memory && sim.hasAnyCorruption(h) {
		return
	}
	all, first, latent := sim.chancePerMille(200), kv.Bucket(r.IntN(buckets)), !sim.cfg.Memory && sim.chancePerMille(300)
	for i := range kv.Bucket(buckets) {
		b := (first + i) % buckets
		members := sim.newestTopology().Route(b).Members
		if len(members) < 3 || slices.Contains(members, 0) || !slices.Contains(members, n.ID()) || sim.hasCorruptionIn(b, h) {
			continue
		}
		h.wasCorrupted = true
		before := h.durableDisks()
		key := h.engine.Corrupt(r, b, latent, sim.cfg.Memory && sim.chancePerMille(500)) // internal/store/memory stores values separately
		if key == "" {
			continue
		}
		sim.logf("CORRUPTED %s of bucket %d at host %d, latent %v", key, b, h.number, latent)
		sim.countFault("record corrupted")
		sim.recordLostCopies(h, key, before) // The checker excuses always-writable changes that only h had
		if !all {
			return
		}
	}
}

// fillDisk makes h's disk full for up to 20 seconds.
func (sim *Simulation) fillDisk(h *host) {
	if h.endpoint == nil {
		return
	}
	e := h.engine
	e.SetFull(true)
	sim.bus.scheduleAfter(time.Duration(sim.bus.rng.Int64N(int64(20*time.Second))), &event{name: "free disk space", do: func() { e.SetFull(false) }})
}

// exposeCorruption makes nodes find corrupt records that no request has touched. It reads every
// key, then crashes each node that still has any, which then scans its records.
func (sim *Simulation) exposeCorruption() {
	if !sim.hasAnyCorruption(nil) {
		return
	}
	sim.readAllKeys()
	for _, h := range sim.hosts {
		corrupt := false
		sim.runOnBus(0, "restart", func() {
			for b := range kv.Bucket(buckets) {
				corrupt = corrupt || h.endpoint != nil && h.hasCorruption(b)
			}
			if corrupt {
				sim.crashHost(h)
				sim.startHost(h)
			}
		})
		if corrupt {
			sim.awaitSettled("after a restart with corrupt records")
		}
	}
}
