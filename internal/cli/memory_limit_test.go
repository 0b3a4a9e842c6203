package cli

import (
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
)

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
		{"large values", nil, []string{"--max-value", "64MiB"}, 8, 1024, true},
		{"GOMEMLIMIT", map[string]string{"GOMEMLIMIT": "1GiB"}, nil, 68, 1024, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			debug.SetMemoryLimit(1 << 30)
			s, p := newTestApp(), new(fakeServer)
			s.env, s.memoryLimit = test.env, 256<<20
			s.useServer(p, func() { s.signals <- syscall.SIGTERM })
			_, log := s.mustRun(t, exitOK, append([]string{"serve"}, test.args...)...)
			if p.cfg.CacheBytes != test.cache<<20 || p.cfg.MemoryBytes != test.data<<20 || p.cfg.BufferBytes < 2*int64(p.cfg.MaxValue) {
				t.Errorf("got %+v and %+v", p.cfg.Storage, p.cfg.ClientLimits)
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
