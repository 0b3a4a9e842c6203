package resources

import (
	"testing"

	"unkai/internal/node"
)

func TestDefaultsFitMemoryLimit(t *testing.T) {
	for limit := int64(128 << 20); limit < 64<<30; limit += limit / 7 {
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
		if want := (writeBufferFactor+4)*cfg.MemTableBytes + cfg.BufferBytes + baseMemory; plan.liveHeap < want {
			t.Errorf("limit %d: the planned heap is %d, want at least %d", limit, plan.liveHeap, want)
		}
	}
}
