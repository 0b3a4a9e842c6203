package node_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// polite are clients as well-behaved pools make them: before they ask they look whether
// their connection has ended, and if so they ask another node.
type polite struct {
	t        *testing.T
	quit     chan struct{}
	leave    chan struct{} // closed: those at the last node go elsewhere by themselves
	all      sync.WaitGroup
	there    sync.WaitGroup // for the first answer to each
	asked    atomic.Int64
	moved    atomic.Int64
	failures atomic.Int64
}

// visit begins to ask some nodes, a few clients at each.
func visit(t *testing.T, all ...*node.Node) *polite {
	t.Helper()
	p := &polite{t: t, quit: make(chan struct{}), leave: make(chan struct{})}
	p.there.Add(4 * len(all))
	for i := range 4 * len(all) {
		p.all.Go(func() { p.client(i, all) })
	}
	t.Cleanup(p.stop)
	p.there.Wait()
	return p
}

func (p *polite) stop() {
	select {
	case <-p.quit:
	default:
		close(p.quit)
	}
	p.all.Wait()
}

func (p *polite) fail(format string, args ...any) {
	if p.failures.Add(1) == 1 {
		p.t.Errorf(format, args...)
	}
}

func (p *polite) client(i int, all []*node.Node) {
	at := i % len(all)
	var first sync.Once
	defer first.Do(p.there.Done)
	for {
		nc, err := dialTCP(p.t, all[at].ClientAddr().String())
		if err != nil { // it has stopped: nothing was asked
			at = (at + 1) % len(all)
			continue
		}
		on := p.connection(nc, i, at == len(all)-1, func() { first.Do(p.there.Done) })
		_ = nc.Close()
		if !on {
			return
		}
		p.moved.Add(1)
		at = (at + 1) % len(all)
	}
}

// connection asks until somebody wants it to end. It reports whether to go on elsewhere.
func (p *polite) connection(nc net.Conn, i int, last bool, answered func()) bool {
	r := bufio.NewReader(nc)
	leave := p.leave
	if !last {
		leave = nil
	}
	for k := 0; ; k++ {
		_ = nc.SetReadDeadline(time.Now().Add(time.Duration(20+i) * time.Millisecond))
		if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
			return true
		}
		_ = nc.SetReadDeadline(time.Time{})
		select {
		case <-p.quit:
			return false
		case <-leave:
			return true
		default:
		}
		// New keys: of those nobody finds anything.
		q, want := fmt.Sprintf("set polite%d-%d 0 0 1\r\nx\r\n", i, k), "STORED\r\n"
		if k%2 == 1 {
			q, want = "get nothing\r\n", "END\r\n"
		}
		_, err := nc.Write([]byte(q))
		line := ""
		if err == nil {
			line, err = r.ReadString('\n')
		}
		if err != nil {
			p.fail("it got no answer: %v", err)
			return true
		}
		if line != want {
			p.fail("%q", line)
		}
		p.asked.Add(1)
		answered()
	}
}

// goodbye is a farewell that is soon over, and long enough to be seen.
const goodbye = 5 * time.Second

func short(c *node.Config) { c.DrainTimeout = goodbye }

// endless is a farewell that no test sees the end of.
func endless(c *node.Config) { c.DrainTimeout = 10 * patience }

// forClients is a job that waits for nothing but clients.
func forClients(j api.Job) bool {
	return len(j.WaitReasons) == 1 && strings.Contains(j.WaitReasons[0], "to disconnect from drained node")
}

// leaving begins to take a node out, whose clients are to be told of.
func leaving(t *testing.T, kind string, n, asked *node.Node, set func(*node.Config)) int {
	t.Helper()
	id := idOf(t, n)
	names := []string{id}
	if kind == "replace" {
		names = append(names, idOf(t, built(t, func(c *node.Config) { set(c); manual(c) }, asked.PeerAddr())))
	}
	p, j := begin(t, asked, kind, names...)
	if len(p.Warnings) == 0 || !strings.HasSuffix(p.Warnings[len(p.Warnings)-1], " more seconds") || !strings.Contains(p.Warnings[len(p.Warnings)-1], " clients are connected to node "+id) {
		t.Errorf("%q", p.Warnings)
	}
	return j.ID
}

func gone(t *testing.T, n *node.Node) {
	t.Helper()
	select {
	case <-n.Done():
	case <-time.After(patience):
		t.Fatal("a removed node goes on")
	}
	if err := n.Err(); !errors.Is(err, node.ErrDrained) || !errors.Is(err, topology.ErrRemoved) {
		t.Errorf("it stopped with %v", err)
	}
}

// Clients that stay at a node which is drained, or replaced, get all their answers: it goes
// on answering them, and at last closes their connections between requests.
func TestClientsOfALeaver(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"detach", "replace"} {
		t.Run(kind, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				all := cluster(t, 4, short)
				p := visit(t, all...)
				taken(t, p, kind, all[0], all[1], all[2])
				if kind == "detach" {
					taken(t, p, kind, all[3], all[1], all[2]) // is waited for as long
				}
				p.stop()
				if n := p.failures.Load(); n > 0 {
					t.Errorf("%d operations of %d failed", n, p.asked.Load())
				}
				dial(t, all[1]).check(300)
			})
		})
	}
}

// taken has a node leave, whose clients stay until it has.
func taken(t *testing.T, p *polite, kind string, leaver, asked, other *node.Node) {
	t.Helper()
	began := time.Now()
	id := leaving(t, kind, leaver, asked, short)
	for _, n := range []*node.Node{asked, other} {
		if waits := awaited(t, n, id, forClients); waits.State != api.JobRunning {
			t.Errorf("it did not wait: %+v", waits)
		}
	}
	answers, moved := p.asked.Load(), p.moved.Load()
	if done := ended(t, asked, id); done.State != api.JobDone {
		t.Errorf("%+v", done)
	}
	if took := time.Since(began); took < goodbye {
		t.Errorf("it was waited for its clients for %v", took)
	}
	gone(t, leaver)
	for until := time.Now().Add(patience); p.moved.Load() < moved+4 && time.Now().Before(until); {
		time.Sleep(5 * time.Millisecond)
	}
	if p.asked.Load() == answers || p.moved.Load() < moved+4 {
		t.Errorf("asked %d and then %d times, moved %d and then %d times", answers, p.asked.Load(), moved, p.moved.Load())
	}
}

// A job that waits for nothing but clients can be cancelled: the node joins again.
func TestCancelWhileClientsLeave(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, endless)
		p := visit(t, all...)
		id := leaving(t, "detach", all[3], all[1], endless)
		awaited(t, all[1], id, forClients)
		order(t, all[2], api.JobAction{Action: "cancel", JobID: id})
		if done := ended(t, all[1], id); done.State != api.JobCancelled {
			t.Errorf("%+v", done)
		}
		p.stop()
		if n := p.failures.Load(); n > 0 {
			t.Errorf("%d operations of %d failed", n, p.asked.Load())
		}
		settled(t, 4, all...)
		dial(t, all[3]).check(300)
	})
}

// A drained node goes as soon as its clients have left it, or when it is stopped.
func TestADrainedNodeNeedNotWait(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"its clients leave", "it is stopped"} {
		t.Run(how, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				all := cluster(t, 4, endless)
				p := visit(t, all...)
				id := leaving(t, "detach", all[3], all[1], endless)
				awaited(t, all[1], id, forClients)
				if how == "it is stopped" {
					stop(t, all[3])
				} else {
					close(p.leave)
				}
				if done := ended(t, all[1], id); done.State != api.JobDone {
					t.Errorf("%+v", done)
				}
				if how != "it is stopped" {
					gone(t, all[3])
				}
				p.stop()
			})
		})
	}
}
