package replica_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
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

func (d *slowDevice) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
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
		remote := (&replica.Remotes{Network: directNetwork{to: server}}).Get(1)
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
