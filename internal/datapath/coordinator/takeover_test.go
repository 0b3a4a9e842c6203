package coordinator_test

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

// A key that many change gets another coordinator again and again, while the one before it
// still has changes under way. Nothing was killed and no message gets lost: so each change is
// made once, and hardly any is in doubt. Some may be: who loses to three others in turn finds
// nobody who remembers.
func TestTakingOverLeavesHardlyAnyDoubt(t *testing.T) {
	const clients, most = 6, 20
	doubts := 0
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.prompt = true
			key := c.ownKey()
			var at atomic.Int64
			var stop atomic.Bool
			var counted, unsure, others atomic.Int64
			ended := make(chan bool)
			for client := range clients {
				go func() {
					for n := client; !stop.Load(); n++ {
						node, ops := c.nodes[at.Load()], []unkai.Op{incr(key)}
						if n%4 == 0 {
							ops = append(ops, set(key+"'", strconv.Itoa(n)), unkai.Op{Kind: unkai.Touch, Key: []byte(key + "'")})
						}
						for i, res := range do(node, ops...) {
							switch {
							case ops[i].Kind == unkai.Touch && res.Status == unkai.Failed:
								others.Add(1) // it changes nothing, so what is in doubt is its answer
							case res.Status != unkai.OK && res.Status != unkai.InDoubt:
								t.Errorf("%v: status %d, %v", ops[i].Kind, res.Status, res.Err)
							case i > 0 && res.Status == unkai.InDoubt:
								others.Add(1)
							case i == 0 && res.Status == unkai.InDoubt:
								unsure.Add(1)
							case i == 0:
								counted.Add(1)
							}
						}
					}
					ended <- true
				}()
			}
			for n := range int64(30) {
				time.Sleep(200 * time.Millisecond)
				at.Store((n + 1) % 3)
			}
			stop.Store(true)
			for range clients {
				<-ended
			}
			value, err := strconv.ParseInt(string(do(c.nodes[0], get(key))[0].Item.Value), 10, 64)
			if err != nil || value < counted.Load() || value > counted.Load()+unsure.Load() {
				t.Errorf("%d were counted and %d are in doubt, and it is %d: %v", counted.Load(), unsure.Load(), value, err)
			}
			doubts += int(unsure.Load() + others.Load())
			time.Sleep(10 * time.Second) // what is late arrives
		})
	}
	if t.Logf("%d in doubt", doubts); doubts > most {
		t.Errorf("%d changes are in doubt, want at most %d", doubts, most)
	}
}
