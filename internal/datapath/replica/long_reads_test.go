package replica_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/latency"
	"unkai/internal/test/peertest"
)

// slowDevice is a device-bound engine whose reads of the key "a" wait until unblock is closed.
type slowDevice struct {
	store.Engine
	unblock    chan struct{}
	prefetched []string
}

func (*slowDevice) IsDeviceBound() bool { return true }

func (d *slowDevice) Prefetch(next []store.Location) {
	for _, l := range next {
		d.prefetched = append(d.prefetched, string(l.Key))
	}
}

func (d *slowDevice) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	if string(key) == "a" {
		<-d.unblock
	}
	return d.Engine.Get(b, hash, key, dst, a)
}

type completedKeys chan string

func (c completedKeys) OnCallDone(call *replica.Call) { c <- string(call.Key) }

// A request that waits for the device does not delay later requests on its connection.
func TestSlowReadDoesNotBlockConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		device := &slowDevice{unblock: make(chan struct{})}
		server, newCalls := newWrappedReadServer(t, func(e store.Engine) store.Engine {
			device.Engine = e
			return device
		})
		remote := (&replica.Remotes{Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}).Get(1)
		completed := make(completedKeys, 8)
		single, many := newCalls(completed), newCalls(completed)
		remote.Read(single[0])
		remote.ReadMany(many, 400)
		if !remote.Read(single[1]) {
			<-completed
		}
		if single[1].Status != replica.OK || len(completed) != 0 {
			t.Errorf("while key a is blocked: key b has status %d, and %d other calls completed", single[1].Status, len(completed))
		}
		close(device.unblock)
		server.Replica.StopBackgroundReads()
		for _, c := range append(many, single[0]) {
			if c.Status != replica.OK || len(c.Found.Record.Item.Value) != 100 || c.Found.Record.Item.Value[0] != c.Key[0] {
				t.Errorf("key %s: status %d, %+v", c.Key, c.Status, c.Found)
			}
		}
		if want := []string{"a", "b", "c", "d"}; !slices.Equal(device.prefetched, want) {
			t.Errorf("prefetched %q, want %q", device.prefetched, want)
		}
	})
}

// Background copies are paced by the latency of gateway reads, so it must include the wait for the
// device.
func TestLatencyIncludesWaitForDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		device := &slowDevice{unblock: make(chan struct{})}
		server, newCalls := newWrappedReadServer(t, func(e store.Engine) store.Engine {
			device.Engine = e
			return device
		})
		server.Latencies = new(latency.Recorder)
		remote := (&replica.Remotes{Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}).Get(1)
		completed := make(completedKeys, 8)
		remote.Read(newCalls(completed)[0])
		remote.ReadMany(newCalls(completed), 400)
		time.Sleep(time.Second)
		close(device.unblock)
		server.Replica.StopBackgroundReads()
		remote.Read(newCalls(completed)[0]) // These two requests run in Serve
		remote.ReadMany(newCalls(make(completedKeys, 4)), 400)
		got := server.Latencies.Snapshot(latency.Reads)
		if slow := got[latency.Slot(time.Second)]; slow != 2 || got.Count() != 4 {
			t.Errorf("%d of %d requests took a second, want 2 of 4", slow, got.Count())
		}
	})
}
