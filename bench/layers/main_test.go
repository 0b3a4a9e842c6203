package main

import (
	"maps"
	"strings"
	"testing"
	"time"
)

func TestLayers(t *testing.T) {
	const traces = `File: unkai
-----------+-------------------------------------------------------
      20ms   runtime.memmove
             unkai/internal/store/memory.(*Engine).Get
             unkai/internal/datapath/coordinator.(*Coordinator).do
             unkai/internal/server/memcache.(*conn).executeBatch
-----------+-------------------------------------------------------
      10ms   internal/runtime/syscall/linux.Syscall6
             unkai/internal/base/socket.send (inline)
             unkai/internal/server/frontend.(*replyQueue).sendQueued
-----------+-------------------------------------------------------
                pebble:  flush
      1.5s   runtime.memmove
             github.com/cockroachdb/pebble/v2/sstable.(*Writer).add
             github.com/cockroachdb/pebble/v2.(*DB).runCompaction
-----------+-------------------------------------------------------
      30ms   runtime.findRunnable
             runtime.mcall
-----------+-------------------------------------------------------
`
	got := map[string]time.Duration{}
	if err := sumTraces(strings.NewReader(traces), classifyStack, got); err != nil {
		t.Fatal(err)
	}
	want := map[string]time.Duration{
		"store": 20 * time.Millisecond, "clients' connections": 10 * time.Millisecond,
		"flushes, compactions": 1500 * time.Millisecond, runtimeLayer: 30 * time.Millisecond,
	}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
