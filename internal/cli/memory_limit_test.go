package cli

import (
	"runtime/debug"
	"strings"
	"syscall"
	"testing"

	"unkai/internal/node"
)

func TestDefaultsFitMemoryLimit(t *testing.T) {
	for limit := int64(128 << 20); limit < 64<<30; limit += limit / 7 {
		for _, store := range []string{node.StoreDisk, node.StoreMemory} {
			for _, cgo := range []bool{false, true} {
				cfg, defaults := node.DefaultConfig(), node.DefaultConfig()
				cfg.Store = store
				plan := fitNodeMemory(&cfg, nil, limit, cgo)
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

func TestServeFitsCgroupLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, test := range []struct {
		name        string
		env         map[string]string
		args        []string
		cache, data int64 // MiB
		warns       bool
	}{
		{"defaults", nil, nil, 68, 1024, false},
		{"memory store", nil, []string{"--store", "memory"}, 256, 102, false},
		{"small cache", nil, []string{"--cache", "16MiB"}, 16, 1024, false},
		{"default cache given explicitly", map[string]string{"UNKAI_CACHE": "256MiB"}, nil, 256, 1024, true},
		{"large memory store", nil, []string{"--store", "memory", "--memory", "1GiB"}, 256, 1024, true},
		{"large values", nil, []string{"--max-value", "64MiB"}, 68, 1024, true},
		{"GOMEMLIMIT", map[string]string{"GOMEMLIMIT": "1GiB"}, nil, 68, 1024, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			debug.SetMemoryLimit(1 << 30)
			s, p := newTestApp(), new(fakeServer)
			s.env, s.memoryLimit = test.env, 256<<20
			s.useServer(p, func() { s.signals <- syscall.SIGTERM })
			_, log := s.mustRun(t, exitOK, append([]string{"serve"}, test.args...)...)
			if p.cfg.CacheBytes != test.cache<<20 || p.cfg.MemoryBytes != test.data<<20 || p.cfg.BufferBytes < 2*int64(p.cfg.MaxValue) {
				t.Errorf("got %+v and %+v", p.cfg.Storage, p.cfg.Limits)
			}
			if strings.Contains(log, "need more memory") != test.warns {
				t.Errorf("want a warning: %t\n%s", test.warns, log)
			}
			if heap := debug.SetMemoryLimit(-1); !test.warns && heap >= s.memoryLimit {
				t.Errorf("Go's soft limit is %d", heap)
			}
		})
	}
}

// A large store fills its memtables, write buffers and blob references at the same time.
func TestMemoryPlanIncludesBlobReferences(t *testing.T) {
	for _, limit := range []int64{256 << 20, 1 << 30, 8 << 30} {
		cfg := node.DefaultConfig()
		plan := fitNodeMemory(&cfg, nil, limit, true)
		if want := (writeBufferFactor+4)*cfg.MemTableBytes + cfg.BufferBytes + baseMemory; plan.liveHeap < want {
			t.Errorf("limit %d: the planned heap is %d, want at least %d", limit, plan.liveHeap, want)
		}
	}
}
