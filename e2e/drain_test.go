package e2e

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
)

// visitors are clients as well-behaved pools make them: before they ask they look whether
// their connection has ended, and if so they ask another node.
type visitors struct {
	t             *testing.T
	quit          chan struct{}
	all           sync.WaitGroup
	asked, failed atomic.Int64
	// earlier says that nodes of the first release stop: they drop what others have just sent
	// them, whose clients are told that it is in doubt. So many were.
	earlier bool
	doubts  atomic.Int64
}

// heldUp is for how long a client may be between looking whether its connection has ended and
// asking: a node that closes it waits a little longer for a request that is on its way.
const heldUp = 75 * time.Millisecond

// eachVisited is how many clients there are at each node.
const eachVisited = 4

// visit begins to ask some nodes, a few clients at each. They may be of the first release.
func (c *cluster) visit(earlier bool) *visitors {
	v := &visitors{t: c.t, quit: make(chan struct{}), earlier: earlier}
	at := c.endpoints()
	for i := range eachVisited * len(at) {
		v.all.Go(func() {
			for to := i; !v.over(); to++ {
				if nc, err := net.DialTimeout("tcp", at[to%len(at)], patience); err == nil {
					v.ask(nc, i)
					_ = nc.Close()
				}
			}
		})
	}
	c.t.Cleanup(v.leave)
	return v
}

func (v *visitors) over() bool {
	select {
	case <-v.quit:
		return true
	default:
		return false
	}
}

func (v *visitors) leave() {
	if !v.over() {
		close(v.quit)
	}
	v.all.Wait()
}

// ask asks until its connection ends.
func (v *visitors) ask(nc net.Conn, i int) {
	r := bufio.NewReader(nc)
	for k := 0; !v.over(); k++ {
		// Twice: the time may be up because this process stood still.
		var looked time.Time
		for _, d := range []time.Duration{time.Duration(20+i%20) * time.Millisecond, time.Millisecond} {
			looked = time.Now()
			_ = nc.SetReadDeadline(looked.Add(d))
			if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
		begun := time.Now()
		_ = nc.SetDeadline(begun.Add(patience))
		q, want := fmt.Sprintf("set visitor%d-%d 0 0 1\r\nx\r\n", i, k), "STORED\r\n"
		if k%2 == 1 {
			q, want = "get nothing\r\n", "END\r\n"
		}
		_, err := nc.Write([]byte(q))
		late := time.Since(looked) > heldUp
		line := ""
		if err == nil {
			line, err = r.ReadString('\n')
		}
		v.asked.Add(1)
		if err == nil && (line == want || strings.Contains(line, "in time")) { // a machine that stands still is no fault
			continue
		}
		if err != nil && late {
			return
		}
		if (err != nil || strings.HasPrefix(line, "SERVER_ERROR")) && excused(begun, time.Now()) > unnoticed {
			return // nodes may have taken each other for dead
		}
		if v.earlier && strings.HasPrefix(line, "SERVER_ERROR in doubt") {
			v.doubts.Add(1)
			continue
		}
		if v.failed.Add(1) == 1 {
			missedDeadline(v.t, "asked %q it said %q, and then %v", q, line, err)
		}
		if err != nil {
			return
		}
	}
}

// take begins a job that takes a node out, and waits until it waits for that one's clients.
func (c *cluster) take(at *member, args ...string) (id int) {
	c.t.Helper()
	eventually(c.t, "the job begins", func() error { // the last one may have something left to forget
		plan, err := c.unkai(at, append([]string{"plan"}, args...)...)
		if err != nil {
			return fmt.Errorf("%w: %s", err, plan)
		}
		if !strings.Contains(plan, "clients are connected to node") {
			return fmt.Errorf("the plan says nothing of clients: %s", plan)
		}
		out, err := c.unkai(at, append(args, "--yes", "--json")...)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var j api.Job
		err = json.Unmarshal([]byte(out), &j)
		id = j.ID
		return err
	})
	c.tells(at, "clients to disconnect from drained node", "jobs")
	return id
}

// done waits until a job is.
func (c *cluster) done(at *member, id int) {
	c.t.Helper()
	eventually(c.t, "the job ends", func() error {
		j, err := c.jobs(at)
		if err != nil {
			return err
		}
		for _, e := range j.Ended {
			if e.ID == id && e.State == api.JobDone {
				return nil
			}
		}
		return fmt.Errorf("%+v", j.Running)
	})
}

// A node is replaced and then another drained while clients ask them and the others. They
// stay until their connections are closed, and no operation fails. The first is stopped as
// soon as it holds nothing; the second, which the full tier waits for, ends by itself.
func TestClientsOfThoseWhoLeave(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	c.grow(4)
	c.fill(200)
	by := &member{dir: filepath.Join(t.TempDir(), "data"), manual: true}
	c.members = append(c.members, by)
	c.run(4, c.members[0].peer)
	m := c.members
	v := c.visit(false)

	id := c.take(m[0], "replace", m[3].peer, by.peer)
	c.tells(m[1], "drained, but still has ", "nodes")
	m[3].signal(t, syscall.SIGTERM)
	if code := m[3].awaitExit(t); code != 0 {
		t.Errorf("it ended with %d", code)
	}
	c.done(m[0], id)
	c.members = []*member{m[0], m[1], m[2], by}
	c.settled(4)

	id = c.take(m[0], "detach", m[2].peer)
	if !thorough() {
		v.leave() // at once
	}
	select {
	case <-m[2].exited: // in the full tier after a minute
	case <-time.After(time.Minute + patience):
		t.Fatal("a drained node goes on")
	}
	if code := m[2].awaitExit(t); code != 0 || !strings.Contains(m[2].output.String(), "was drained and removed from the cluster") {
		t.Errorf("it ended with %d: %s", code, m[2].output.tail())
	}
	c.done(m[0], id)
	v.leave()
	if n := v.failed.Load(); n > 0 {
		missedDeadline(t, "%d operations of %d failed", n, v.asked.Load())
	}
	t.Logf("%d operations", v.asked.Load())
	c.members = []*member{m[0], m[1], by}
	c.settled(3)
	c.wants(200)

	c.members = []*member{m[2]}
	program := built(t)
	again := launch(t, "the drained node", program, "serve", "--data", m[2].dir, "--listen", freeAddr(t), "--peer", m[2].peer, "--http", "off", "--cache", "16MiB")
	if code := again.awaitExit(t); code != 6 {
		t.Errorf("started again it ended with %d: %s", code, again.output.tail())
	}
}
