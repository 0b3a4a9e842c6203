package coordinator_test

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

// A hot key repeatedly changes coordinators while writes are in flight. No node crashes and no
// message is lost, so each write applies once and few are in doubt. Some may be, because after
// several failovers no coordinator has the lineage any more.
func TestFailoverRarelyLeavesDoubt(t *testing.T) {
	const clients, maxInDoubt = 6, 20
	doubts := 0
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.noTimeouts = true
			key := c.keyOfFirstNode()
			var current atomic.Int64
			var stop atomic.Bool
			var acknowledged, inDoubt, others atomic.Int64
			ended := make(chan bool)
			for client := range clients {
				go func() {
					for n := client; !stop.Load(); n++ {
						node, ops := c.nodes[current.Load()], []unkai.Op{incr(key)}
						if n%4 == 0 {
							ops = append(ops, set(key+"'", strconv.Itoa(n)), unkai.Op{Kind: unkai.Touch, Key: []byte(key + "'")})
						}
						for i, res := range runOps(node, ops...) {
							switch {
							case ops[i].Kind == unkai.Touch && res.Status == unkai.Failed:
								others.Add(1) // The touch changes nothing, so a doubt is reported as a failure
							case res.Status != unkai.OK && res.Status != unkai.InDoubt:
								t.Errorf("%v: status %d, %v", ops[i].Kind, res.Status, res.Err)
							case i > 0 && res.Status == unkai.InDoubt:
								others.Add(1)
							case i == 0 && res.Status == unkai.InDoubt:
								inDoubt.Add(1)
							case i == 0:
								acknowledged.Add(1)
							}
						}
					}
					ended <- true
				}()
			}
			for n := range int64(30) {
				time.Sleep(200 * time.Millisecond)
				current.Store((n + 1) % 3)
			}
			stop.Store(true)
			for range clients {
				<-ended
			}
			value, err := strconv.ParseInt(string(runOps(c.nodes[0], get(key))[0].Item.Value), 10, 64)
			if err != nil || value < acknowledged.Load() || value > acknowledged.Load()+inDoubt.Load() {
				t.Errorf("%d acknowledged and %d in doubt, but the counter is %d: %v", acknowledged.Load(), inDoubt.Load(), value, err)
			}
			doubts += int(inDoubt.Load() + others.Load())
			time.Sleep(10 * time.Second) // Let delayed messages arrive
		})
	}
	if t.Logf("%d in doubt", doubts); doubts > maxInDoubt {
		t.Errorf("%d changes are in doubt, want at most %d", doubts, maxInDoubt)
	}
}
