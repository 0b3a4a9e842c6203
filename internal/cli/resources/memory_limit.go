// Package resources fits a server's settings to its process's limits on memory and open files.
//
// cgroup.go reads the memory limit, and [Memory] fits the sizes of caches and buffers into it. file_limit.go raises the
// limit on open files.
package resources

import (
	"log/slog"
	"runtime/debug"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/node"
	"unkai/internal/process/lifecycle"
)

// Sizes in bytes for fitting a server into its cgroup's memory limit.
const (
	// baseHeapLimit is the soft limit of a disk node's Go heap, apart from the block cache.
	baseHeapLimit = 576 << 20
	// baseMemory is what a server needs in addition to its caches, memtables and large buffers.
	baseMemory = 32 << 20
	// mallocOverhead is the free memory that the C allocator may retain.
	mallocOverhead = 16 << 20
	// smallLimit is the cgroup limit up to which memory matters more than speed.
	smallLimit = 2 << 30

	minStoreBytes    = 8 << 20 // The minimum of --cache and --memory
	minMemTableBytes = 1 << 20
	maxMemTableBytes = 32 << 20  // The disk store's default
	maxBufferBytes   = 512 << 20 // The memcached server's default
	// A growing buffer holds a value twice, and its reply needs space too.
	minBufferedValues = 4

	// These three are multiples of the size of a memtable. The disk store has up to memTableCount memtables, and its
	// write buffers use writeBufferFactor. Its file metadata grows with the data, up to fileMetadataFactor: 5.2 for
	// the SSTables' references to blob files, and the rest for the readers of the open files.
	// See docs/decisions/storage.md#memory-beyond-the-cache.
	memTableCount      = 4
	writeBufferFactor  = 5
	fileMetadataFactor = 6

	// The sizes of the disk store do not limit a value that exceeds them. It holds valueCopies of such a value: in
	// commit groups, in the Pebble batches that await a flush, and in the blocks of blob files. baseMemory covers
	// values of up to baseValueBytes.
	valueCopies    = 8
	baseValueBytes = 1 << 20
)

// Memory is a process's memory limit, and the sizes that the operator set explicitly.
type Memory struct {
	Limit         int64 // Of the cgroup, in bytes; 0 if there is none
	Physical      int64 // Of the machine, in bytes; 0 if it is unknown
	KeepStoreSize bool  // --memory is set
	KeepCacheSize bool  // --cache is set
	KeepHeapLimit bool  // GOMEMLIMIT is set
}

func (m Memory) isScarce() bool { return m.Limit > 0 && m.Limit <= smallLimit }

// memoryPlan describes the memory that a server uses with its settings, in bytes.
type memoryPlan struct {
	limit     int64 // Of the cgroup; 0 if there is none
	offHeap   int64 // Memory that Go's soft limit does not cover
	liveHeap  int64 // Heap that the server needs when its caches and buffers are full
	heapLimit int64 // Go's soft limit; 0 leaves it unchanged
}

// usableMemory leaves a fifth of a cgroup's limit for the binary, sockets and the page cache.
func usableMemory(limit int64) int64 { return limit / 5 * 4 }

// fitNodeMemory lowers the sizes in cfg to fit a cgroup's limit. It keeps the sizes that the
// operator set. With cgo, Pebble allocates its block cache and memtables outside the Go heap.
func fitNodeMemory(cfg *node.Config, memory Memory, cgo bool) memoryPlan {
	limit := memory.Limit
	usable := usableMemory(limit)
	if cfg.Store == node.StoreMemory {
		if limit > 0 && !memory.KeepStoreSize {
			cfg.MemoryBytes = fitSize(usable/2, minStoreBytes, cfg.MemoryBytes)
		}
		return fitBuffers(&cfg.ClientLimits, limit, cfg.MemoryBytes+cfg.MemoryBytes/8, 0) // An eighth for hints
	}
	if limit == 0 {
		return memoryPlan{heapLimit: maxHeapLimit(cfg.CacheBytes, cgo)}
	}
	largeValues := max(int64(cfg.MaxValue)-baseValueBytes, 0)
	usable -= (valueCopies + minBufferedValues) * largeValues
	if !memory.KeepCacheSize {
		cfg.CacheBytes = fitSize(usable/3, minStoreBytes, cfg.CacheBytes)
	}
	const heapFactor = writeBufferFactor + fileMetadataFactor // On the Go heap even with cgo
	// The memtables and what grows with them get a third of the memory that the cache leaves.
	memTableBytes := (usable - cfg.CacheBytes) / (3 * (memTableCount + heapFactor))
	cfg.MemTableBytes = fitSize(memTableBytes, minMemTableBytes, maxMemTableBytes)
	// Three quarters of the cache hold records, outside the Go heap. The rest is Pebble's block cache.
	offHeap := cfg.CacheBytes / 4 * 3
	onHeap := cfg.CacheBytes/4 + memTableCount*cfg.MemTableBytes
	if cgo {
		offHeap += onHeap
		onHeap = 0
	}
	plan := fitBuffers(&cfg.ClientLimits, limit, offHeap, onHeap+heapFactor*cfg.MemTableBytes+valueCopies*largeValues)
	if cgo { // Large blocks fragment the C heap
		plan.heapLimit = max(plan.heapLimit-mallocOverhead, plan.liveHeap)
	}
	plan.heapLimit = min(plan.heapLimit, max(maxHeapLimit(cfg.CacheBytes, cgo), plan.liveHeap))
	return plan
}

// maxHeapLimit returns Go's soft limit for a node with ample memory. Without cgo, a quarter of the cache
// is on the heap. Its entries and their rounding add to that, and the collector needs space in
// proportion to the live heap, or it runs continuously.
func maxHeapLimit(cacheBytes int64, cgo bool) int64 {
	if cgo {
		return baseHeapLimit + cacheBytes/4
	}
	return baseHeapLimit + cacheBytes/2
}

// fitBuffers gives the client buffers a share of the memory that the store leaves. The store uses
// offHeap and onHeap bytes.
func fitBuffers(limits *lifecycle.ClientLimits, limit, offHeap, onHeap int64) memoryPlan {
	if limit == 0 {
		return memoryPlan{}
	}
	heap := usableMemory(limit) - offHeap
	limits.BufferBytes = fitSize((heap-onHeap)/4, minBufferedValues*int64(limits.MaxValue), maxBufferBytes)
	cachedCollections := limits.BufferBytes / 8 // The limit of a Redis port's cache
	live := onHeap + limits.BufferBytes + cachedCollections + baseMemory
	// A soft limit below the live heap would make the garbage collector run continuously.
	return memoryPlan{limit: limit, offHeap: offHeap, liveHeap: live, heapLimit: max(heap, live)}
}

// fitSize rounds size down to whole MiB, and keeps it between low and high.
func fitSize(size, low, high int64) int64 { return min(max(size>>20<<20, low), high) }

// applyPlan sets Go's soft limit unless GOMEMLIMIT does, and warns if the server may exceed
// its cgroup's limit.
func (m Memory) applyPlan(log *slog.Logger, plan memoryPlan, limits *lifecycle.ClientLimits, store slog.Attr) {
	needed := plan.offHeap + plan.liveHeap
	switch {
	case !m.KeepHeapLimit && plan.heapLimit > 0:
		debug.SetMemoryLimit(plan.heapLimit)
	case m.KeepHeapLimit:
		plan.heapLimit = debug.SetMemoryLimit(-1) // A negative value only reads the limit
		if plan.heapLimit < unlimitedMemory {
			needed = max(needed, plan.offHeap+plan.heapLimit)
		}
	}
	if plan.limit == 0 {
		return
	}
	log.Info("detected a cgroup memory limit", "limit", humanize.ExactBytes(plan.limit), store,
		"buffers", humanize.ExactBytes(limits.BufferBytes), "go_heap", humanize.ExactBytes(plan.heapLimit>>20<<20))
	if needed > usableMemory(plan.limit) {
		neededLimit := needed / 4 * 5 // The inverse of usableMemory
		neededMiB := neededLimit>>20 + 1
		log.Warn("the settings need more memory than the cgroup limit allows; the kernel may kill this process",
			"limit", humanize.ExactBytes(plan.limit), "needed", humanize.ExactBytes(neededMiB<<20),
			"hint", "raise the limit, or lower or unset --cache, --memory, --max-value and GOMEMLIMIT")
	}
}

// FitNode fits a node to the memory limit of its cgroup. The node package does not do this,
// because a program that embeds a node owns the process's memory.
func (m Memory) FitNode(log *slog.Logger, cfg *node.Config) {
	if m.isScarce() {
		limitMallocOverhead()
	}
	plan := fitNodeMemory(cfg, m, isCgoBuild())
	store := slog.String("cache", humanize.ExactBytes(cfg.CacheBytes))
	size := cfg.CacheBytes
	if cfg.Store == node.StoreMemory {
		store, size = slog.String("memory", humanize.ExactBytes(cfg.MemoryBytes)), cfg.MemoryBytes
	}
	if m.Physical > 0 && size > m.Physical {
		log.Warn("the settings need more memory than this machine has; the kernel may kill this process",
			"machine", humanize.Bytes(m.Physical), "hint", "lower --cache or --memory", store)
	}
	m.applyPlan(log, plan, &cfg.ClientLimits, store)
}

// FitGateway fits a gateway to the memory limit of its cgroup.
func (m Memory) FitGateway(log *slog.Logger, limits *lifecycle.ClientLimits) {
	m.applyPlan(log, fitBuffers(limits, m.Limit, 0, 0), limits, slog.Attr{})
}

func isCgoBuild() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"})
}
