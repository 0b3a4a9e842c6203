package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// silent is a replica that never answers.
type silent struct{ coordinator.Replica }

func (silent) Read(*replica.Call) bool { return false }

// Who has no replica asks those of others, and leaves to their coordinator what more than one
// question each would be needed for.
func TestReadingWithoutAReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		var asked int
		var mute, gone unkai.NodeID
		reader := coordinator.New(coordinator.Config{
			Self: 99, Topology: c.tops[0].Load, Now: c.now.Load, Timeout: time.Second,
			Alive: func(id unkai.NodeID) bool { return id != gone },
			Remote: func(id unkai.NodeID) coordinator.Replica {
				if asked++; id == mute {
					return silent{}
				}
				return c.nearby(id)
			},
		})
		read := func(want string, most int) {
			t.Helper()
			asked = 0
			res := do(reader, get(c.ownKey()))[0]
			if got := short(res); res.Err == nil && got != want || res.Err != nil && want != "elsewhere" || asked > most {
				t.Errorf("%q, %v after %d questions; want %q after %d", got, res.Err, asked, want, most)
			}
			if res.Err != nil && !errors.Is(res.Err, coordinator.ErrNotReplica) && !errors.Is(res.Err, coordinator.ErrNeedsCoordinator) {
				t.Errorf("nobody else is asked after %v", res.Err)
			}
		}
		read("miss", 2)
		put := set(c.ownKey(), "v")
		put.Expiry = c.now.Load() + 1000
		if res := do(c.nodes[0], put)[0]; res.Status != unkai.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second) // all three hold it
		read("ok v", 2)
		members := c.tops[0].Load().Route(0).Members
		for _, id := range members { // the others give the item, too
			mute = id
			read("ok v", 3)
		}
		mute = 0
		gone = members[0]
		read("ok v", 2)
		gone = 0
		c.mu.Lock()
		c.cut[0] = [size]bool{false, true, true, true}
		c.mu.Unlock()
		if res := do(c.nodes[0], set(c.ownKey(), "half"))[0]; res.Status != unkai.InDoubt {
			t.Fatal(res)
		}
		read("elsewhere", 3) // one replica has it, which may be too few
		c.mu.Lock()
		c.cut[0] = [size]bool{}
		c.mu.Unlock()
		if res := do(c.nodes[0], put)[0]; res.Status != unkai.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second)
		read("ok v", 2)
		c.now.Add(2000) // who finds it expired has to make it a tombstone
		read("elsewhere", 2)
		if res := do(reader, set(c.ownKey(), "w"))[0]; !errors.Is(res.Err, coordinator.ErrNotReplica) {
			t.Errorf("a change: %+v", res)
		}
		reader = coordinator.New(coordinator.Config{
			Self: 99, Topology: c.tops[0].Load, Now: c.now.Load, Timeout: time.Second,
			Alive: func(unkai.NodeID) bool { return false }, Remote: c.nearby,
		})
		read("elsewhere", 0)
	})
}

// far is a replica whose answers take a while.
type far struct {
	coordinator.Replica
	away time.Duration
}

func (f far) Read(c *replica.Call) bool {
	time.AfterFunc(f.away, func() {
		if f.Replica.Read(c) {
			c.Done.OnCallDone(c)
		}
	})
	return false
}

// All replicas that are needed are asked at once. So a gateway beside its application waits for
// the network once for a read: as long as the key's coordinator does, to which the application
// would have to go first.
func TestReadingWithoutAReplicaTakesOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		if res := do(c.nodes[0], set(c.ownKey(), "v"))[0]; res.Status != unkai.OK {
			t.Fatal(res)
		}
		time.Sleep(time.Second) // all three hold it
		const trip = 10 * time.Millisecond
		away := func(id unkai.NodeID) coordinator.Replica { return far{c.nearby(id), trip} }
		reader := coordinator.New(coordinator.Config{
			Self: 99, Topology: c.tops[0].Load, Now: c.now.Load, Timeout: time.Second,
			Alive: func(unkai.NodeID) bool { return true }, Remote: away,
		})
		owner := coordinator.New(coordinator.Config{
			Self: 1, Local: c.locals[0], Topology: c.tops[0].Load, Now: c.now.Load, Timeout: time.Second, Remote: away,
		})
		for who, node := range map[string]*coordinator.Coordinator{"who has no replica": reader, "the coordinator": owner} {
			began := time.Now()
			if got := short(do(node, get(c.ownKey()))[0]); got != "ok v" {
				t.Errorf("%s reads %q", who, got)
			}
			if took := time.Since(began); took != trip {
				t.Errorf("%s waits %v, not %v", who, took, trip)
			}
		}
	})
}
