package resources

import (
	"testing"

	"unkai/internal/node"
)

func TestDefaultsFitMemoryLimit(t *testing.T) {
	for limit := int64(128 << 20); limit < 300<<30; limit += limit / 7 {
		for _, store := range []string{node.StoreDisk, node.StoreMemory} {
			for _, cgo := range []bool{false, true} {
				cfg, defaults := node.DefaultConfig(), node.DefaultConfig()
				cfg.Store = store
				plan := fitNodeMemory(&cfg, Memory{Limit: limit}, cgo)
				if plan.offHeap+max(plan.heapLimit, plan.liveHeap) > usableMemory(limit) {
					t.Errorf("%s, cgo %t: the plan exceeds the limit: %+v", store, cgo, plan)
				}
				if err := cfg.Validate(); err != nil {
					t.Errorf("limit %d: %v", limit, err)
				}
				if limit > 4<<30 && (cfg.CacheBytes != defaults.CacheBytes || cfg.MemoryBytes != defaults.MemoryBytes || cfg.BufferBytes != maxBufferBytes) {
					t.Errorf("limit %d changes the defaults: %+v", limit, cfg.Storage)
				}
			}
		}
	}
}

// A large store fills its memtables, write buffers and blob references at the same time.
func TestMemoryPlanIncludesBlobReferences(t *testing.T) {
	for _, limit := range []int64{256 << 20, 1 << 30, 8 << 30} {
		cfg := node.DefaultConfig()
		plan := fitNodeMemory(&cfg, Memory{Limit: limit}, true)
		references := cfg.MemTableBytes / 10 * 52 // The store's limit on their number, and their measured size
		want := writeBufferFactor*cfg.MemTableBytes + references + cfg.BufferBytes + baseMemory
		if plan.liveHeap < want {
			t.Errorf("limit %d: the planned heap is %d, want at least %d", limit, plan.liveHeap, want)
		}
	}
}

// The collector runs continuously if a full block cache leaves the heap little space to grow.
func TestLargeCacheLeavesSpaceForGarbage(t *testing.T) {
	for machine := int64(4 << 30); machine <= 256<<30; machine *= 2 {
		for _, limit := range []int64{0, machine} {
			for _, cgo := range []bool{false, true} {
				cfg := node.DefaultConfig()
				cfg.CacheBytes = machine / 2
				plan := fitNodeMemory(&cfg, Memory{Limit: limit, KeepCacheSize: true}, cgo)
				if blockCache := cfg.CacheBytes / 4; !cgo && plan.heapLimit < 2*blockCache || plan.offHeap+plan.heapLimit > usableMemory(machine) {
					t.Errorf("cache %d, cgo %t: %+v", cfg.CacheBytes, cgo, plan)
				}
			}
		}
	}
}

// Large values take memory from the cache. If that is not enough, the node warns at its start.
func TestLargeValuesFitOrWarn(t *testing.T) {
	for limit, fits := range map[int64]bool{256 << 20: false, 512 << 20: true} {
		for _, cgo := range []bool{false, true} {
			cfg, withSmallValues := node.DefaultConfig(), node.DefaultConfig()
			cfg.MaxValue = 16 << 20
			plan := fitNodeMemory(&cfg, Memory{Limit: limit}, cgo)
			fitNodeMemory(&withSmallValues, Memory{Limit: limit}, cgo)
			if (plan.offHeap+plan.liveHeap <= usableMemory(limit)) != fits || cfg.CacheBytes >= withSmallValues.CacheBytes {
				t.Errorf("limit %d, cgo %t: cache %d, %+v", limit, cgo, cfg.CacheBytes, plan)
			}
		}
	}
}
