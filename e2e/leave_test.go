package e2e

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// writers store without a pause, many values at a time. More waits until they have had so
// many more answers, and stop until all have theirs; each other answer than STORED is a fault,
// of which stop gives the first.
func (c *cluster) writers(at []string) (more func(n int64), stop func() []string) {
	c.t.Helper()
	var all sync.WaitGroup
	var quit atomic.Bool
	var answers atomic.Int64
	var mu sync.Mutex
	var faults []string
	fault := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		if len(faults) < 10 {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	for i := range 8 * len(at) {
		nc, err := net.DialTimeout("tcp", at[i%len(at)], patience)
		if err != nil {
			c.t.Fatal(err)
		}
		all.Go(func() {
			defer func() { _ = nc.Close() }()
			r := bufio.NewReader(nc)
			for round := 0; !quit.Load(); round++ {
				const together = 32
				var q strings.Builder
				for k := range together {
					fmt.Fprintf(&q, "set writer%d-%d 0 0 1\r\nx\r\n", i, round%8*together+k)
				}
				_ = nc.SetDeadline(time.Now().Add(patience))
				_, err := nc.Write([]byte(q.String()))
				for range together {
					line := ""
					if err == nil {
						line, err = r.ReadString('\n')
					}
					if err != nil {
						fault("no answer: %v", err)
						return
					}
					if answers.Add(1); line != "STORED\r\n" {
						fault("it said %q", line)
					}
				}
			}
		})
	}
	more = func(n int64) {
		n += answers.Load()
		eventually(c.t, "more is stored", func() error {
			if got := answers.Load(); got < n {
				return fmt.Errorf("%d of %d", got, n)
			}
			return nil
		})
	}
	return more, func() []string {
		quit.Store(true)
		all.Wait()
		return faults
	}
}

// Nodes are stopped one after the other, as for an upgrade, while clients write at the others:
// nothing fails, and nothing is in doubt.
func TestStopsAreNotNoticedElsewhere(t *testing.T) {
	long(t)
	c := &cluster{t: t}
	c.grow(4)
	// While the machine stands still nodes may take each other for dead: then it is tried again.
	for judged, tries := 0, 0; judged < 2 && tries < 8; tries++ {
		i := []int{3, 0}[judged]
		began := time.Now()
		more, stop := c.writers(slices.Delete(c.endpoints(), i, i+1))
		more(1000)
		c.members[i].signal(t, syscall.SIGTERM)
		if code := c.members[i].awaitExit(t); code != 0 {
			t.Errorf("it ended with %d", code)
		}
		more(1000)
		faults := stop()
		if still := excused(began, time.Now()); len(faults) > 0 && still > unnoticed {
			t.Logf("the machine stood still for %v, and it is tried again: %q", still, faults)
		} else if judged++; len(faults) > 0 {
			t.Errorf("node %d was stopped: %q", i+1, faults)
		}
		c.run(i, "")
		c.settled(4)
	}
}
