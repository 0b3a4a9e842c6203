package bench

import (
	"context"
	"maps"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// sharedServer returns a fake server that holds an application's key, and a workload for it.
func sharedServer(t *testing.T, before func(n int)) (*fakeServer, Workload) {
	f := newFakeServer()
	f.items["key:007"], f.onRequest = "application", before
	f.override = func(_ int, command, key string) string {
		if command != "delete" {
			return ""
		}
		delete(f.items, key)
		return "DELETED\r\n"
	}
	l := DefaultWorkload()
	l.Endpoints, l.SharedServers = []string{f.start(t)}, true
	l.Connections, l.Keys, l.ReadPercent, l.Duration, l.Operations = 3, 1000, 50, 0, 500
	return f, l
}

func (f *fakeServer) snapshot() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.items)
}

func TestSharedLoadLeavesOnlyApplicationKeys(t *testing.T) {
	for name, interruptAt := range map[string]int{"complete": 0, "interrupted preload": 100, "interrupted measurement": 1100} {
		ctx, cancel := context.WithCancel(t.Context())
		f, l := sharedServer(t, func(n int) {
			if n == interruptAt {
				cancel()
			}
		})
		_, err := Run(ctx, l)
		cancel()
		if err != nil && interruptAt == 0 {
			t.Error(err)
		}
		if items := f.snapshot(); len(items) != 1 || items["key:007"] != "application" {
			t.Errorf("%s: %d keys are left, key:007 is %.20q", name, len(items), items["key:007"])
		}
	}
}

func TestKeepKeysReusesKeysInLaterRun(t *testing.T) {
	f, l := sharedServer(t, nil)
	l.KeepKeys, l.Verify = true, true
	for _, l.Preload = range []bool{true, false} {
		if r, err := Run(t.Context(), l); err != nil || r.Failed() || r.Misses > 0 {
			t.Fatalf("%+v, %v", r, err)
		}
	}
	if items := f.snapshot(); len(items) != l.Keys+1 || items["key:007"] != "application" {
		t.Errorf("%d keys, key:007 is %.20q", len(items), items["key:007"])
	}
}

func TestFailedCleanupIsReported(t *testing.T) {
	_, l := sharedServer(t, nil)
	l.Endpoints = []string{newFakeServer().start(t)} // rejects delete
	if r, err := Run(t.Context(), l); r == nil || err == nil || !strings.Contains(err.Error(), "key:unkai-bench-") {
		t.Errorf("report %v, error %v", r, err)
	}
}

func TestRunThatWroteNothingNeedsNoCleanup(t *testing.T) {
	_, l := sharedServer(t, nil)
	l.Endpoints = []string{testenv.RefusingAddr(t)}
	if _, err := Run(t.Context(), l); err == nil || strings.Contains(err.Error(), "failed to delete") {
		t.Errorf("got the error %v", err)
	}
}

func TestSharedKeysHaveATTL(t *testing.T) {
	for protocol, want := range map[string]string{ProtocolText: ":0 0 86410 0\r\n\r\n", ProtocolMeta: ":0 0 T86410\r\n\r\n"} {
		l := DefaultWorkload()
		l.Protocol, l.Keys = protocol, 1
		l.isolateKeys()
		if got := string(newRequestEncoder(&l).appendSet(nil, 0, 0)); !strings.HasSuffix(got, want) {
			t.Errorf("%q does not end with %q", got, want)
		}
	}
}
