package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// three is a cluster on disks; the last node's directory is told.
func three(t *testing.T) (all []*node.Node, dir string) {
	all = cluster(t, 2, func(c *node.Config) { c.Store = node.StoreDisk })
	dir = t.TempDir()
	all = append(all, member(t, node.StoreDisk, dir, all[0].PeerAddr()))
	settled(t, 3, all...)
	return all, dir
}

func incarnation(t *testing.T, seen api.NodeList, n *node.Node) uint32 {
	t.Helper()
	for _, m := range seen.Nodes {
		if m.ID == n.ID().String() {
			return uint32(m.Incarnation)
		}
	}
	t.Fatalf("%v is not there: %+v", n.ID(), seen.Nodes)
	return 0
}

// A node whose store was lost holds nothing of what it promised: it begins a new
// incarnation, and counts again when it has got its share.
func TestALostStoreIsNoticed(t *testing.T) {
	t.Parallel()
	all, dir := three(t)
	dial(t, all[0]).fill(0, 200)
	stop(t, all[2])
	if err := os.RemoveAll(filepath.Join(dir, "store")); err != nil {
		t.Fatal(err)
	}
	all[2] = member(t, node.StoreDisk, dir, all[0].PeerAddr())
	if i := incarnation(t, settled(t, 3, all...), all[2]); i != 2 {
		t.Errorf("incarnation %d", i)
	}
	stop(t, all[1])
	dial(t, all[2]).check(200)
}

// A node that comes back with an old copy of its directory would answer with what
// was true then, and has forgotten its promises since: it begins a new
// incarnation. So it does with an old copy of its store alone.
func TestAnOlderCopyIsNoticed(t *testing.T) {
	t.Parallel()
	for _, part := range []string{".", "store"} {
		t.Run(part, func(t *testing.T) {
			t.Parallel()
			all, dir := three(t)
			dial(t, all[0]).fill(0, 100)
			stop(t, all[2])
			old := filepath.Join(t.TempDir(), "copy")
			if err := os.CopyFS(old, os.DirFS(filepath.Join(dir, part))); err != nil {
				t.Fatal(err)
			}
			all[2] = member(t, node.StoreDisk, dir)
			if i := incarnation(t, settled(t, 3, all...), all[2]); i != 1 {
				t.Errorf("after a restart it has incarnation %d", i)
			}
			dial(t, all[0]).fill(50, 200)
			stop(t, all[2])
			if err := os.RemoveAll(filepath.Join(dir, part)); err != nil {
				t.Fatal(err)
			}
			if err := os.CopyFS(filepath.Join(dir, part), os.DirFS(old)); err != nil {
				t.Fatal(err)
			}
			all[2] = member(t, node.StoreDisk, dir)
			if i := incarnation(t, settled(t, 3, all...), all[2]); i != 2 {
				t.Errorf("with an old copy it has incarnation %d", i)
			}
			stop(t, all[1])
			dial(t, all[2]).check(200)
		})
	}
}

// Nobody could give a node alone what it has lost: it refuses to begin anew in
// silence.
func TestANodeAloneRefusesALostStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := member(t, node.StoreDisk, dir)
	dial(t, n).fill(0, 10)
	stop(t, n)
	if err := os.RemoveAll(filepath.Join(dir, "store")); err != nil {
		t.Fatal(err)
	}
	c := config(t, node.StoreDisk)
	c.DataDir = dir
	for range 3 { // having refused changes nothing
		if n, err := node.Start(context.Background(), c); err == nil || !strings.Contains(err.Error(), "mount or restore") {
			t.Errorf("%v", err)
			if err == nil {
				stop(t, n)
			}
		}
	}
}

// A directory that has kept who the node is, and neither its store nor the topology,
// is no new node.
func TestWhoIsLeftOfADirectoryBeginsAnew(t *testing.T) {
	t.Parallel()
	all, dir := three(t)
	dial(t, all[0]).fill(0, 100)
	stop(t, all[2])
	for _, name := range []string{"store", "topology", "decree", "mark", "book", "ballots"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	all[2] = member(t, node.StoreDisk, dir, all[0].PeerAddr())
	if i := incarnation(t, settled(t, 3, all...), all[2]); i < 2 {
		t.Errorf("incarnation %d", i)
	}
	stop(t, all[1])
	dial(t, all[2]).check(100)
}

// Not even if its clock was ahead when it last told the others that it was there.
func TestAnEmptiedDirectoryWhoseClockWasAhead(t *testing.T) {
	t.Parallel()
	all := cluster(t, 2, plain)
	dir := t.TempDir()
	ahead := func(by time.Duration) *node.Node {
		return built(t, func(c *node.Config) {
			c.DataDir, c.Store = dir, node.StoreDisk
			c.Now = func() int64 { return time.Now().Add(by).UnixMilli() }
		}, all[0].PeerAddr())
	}
	last := ahead(time.Hour)
	settled(t, 3, append(all, last)...)
	stop(t, last)
	for _, name := range []string{"store", "topology", "decree", "mark", "book", "ballots"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	last = ahead(0)
	if i := incarnation(t, settled(t, 3, append(all, last)...), last); i < 2 {
		t.Errorf("incarnation %d", i)
	}
}

// Who is left alone waits for nobody, whomever it knew before.
func TestTheLastMemberStartsAlone(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		first := member(t, node.StoreDisk, dir)
		other := member(t, node.StoreDisk, t.TempDir(), first.PeerAddr())
		settled(t, 2, first, other)
		dial(t, first).fill(0, 50)
		w := api.JobRequest{Kind: "detach", Nodes: []string{other.ID().String()}}
		if code, text := post(t, first, "/v1/jobs", w, nil); code != http.StatusConflict || !strings.Contains(text, "keep 1 replica, fewer than the 2 that --w requires") {
			t.Fatalf("%d %s", code, text)
		}
		var j api.Job
		w.Force = true
		if code, text := post(t, first, "/v1/jobs", w, &j); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		if done := ended(t, first, j.ID); done.State != api.JobDone {
			t.Fatalf("%+v", done)
		}
		gone := other.PeerAddr()
		stop(t, other)
		stop(t, first)
		first = member(t, node.StoreDisk, dir, gone)
		c := dial(t, first)
		c.check(50)
		c.fill(50, 60)
	})
}

// A node that was removed while it was away has nothing to begin anew, and says so.
func TestWhoWasRemovedWhileAwayDoesNotWait(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		var cfg node.Config
		away := built(t, func(c *node.Config) { cfg = *c; manual(&cfg); *c = cfg }, all[0].PeerAddr())
		stop(t, away)
		_, j := begin(t, all[0], "detach", away.ID().String())
		if done := ended(t, all[0], j.ID); done.State != api.JobDone {
			t.Fatalf("%+v", done)
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		if n, err := startNode(ctx, t, cfg); !errors.Is(err, topology.ErrRemoved) {
			t.Errorf("%v, %v", n, err)
		}
	})
}

// Who could ask nobody may have an older copy: it answers nobody and decides nothing,
// not even as the only manager, until another has answered.
func TestWhoCouldAskNobodyDecidesNothing(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dirs := []string{t.TempDir(), t.TempDir()}
		first := member(t, node.StoreDisk, dirs[0])
		other := member(t, node.StoreDisk, dirs[1], first.PeerAddr())
		settled(t, 2, first, other)
		dial(t, first).fill(0, 20)
		peer := other.PeerAddr()
		stop(t, other)
		stop(t, first)
		first = member(t, node.StoreDisk, dirs[0], peer)
		if seen := nodes(t, first).Nodes; !slices.ContainsFunc(seen, func(m api.Node) bool { return strings.Contains(m.Problem, "checking with other nodes") }) {
			t.Errorf("it does not say that it waits: %+v", seen)
		}
		if code, text := readiness(t, first); code != http.StatusServiceUnavailable || !strings.Contains(text, "checking with other nodes") {
			t.Errorf("it says that it is ready, or not why it is not: %d %s", code, text)
		}
		if !refused(t, first.ClientAddr().String()) {
			t.Error("it lets clients in")
		}
		var b unkai.Batch
		b.Add().Key = []byte("key1")
		if first.Do(&b); b.Results[0].Status != unkai.Failed || !strings.HasPrefix(b.Results[0].Err.Error(), "this node is checking") {
			t.Errorf("a read is answered with %+v", b.Results[0])
		}
		if err := first.Flush(0); err == nil || !strings.HasPrefix(err.Error(), "this node is checking") {
			t.Errorf("a flush is answered with %v", err)
		}
		if code, text := posted(t, first, "/v1/jobs", api.JobRequest{Kind: "weigh", Nodes: []string{first.ID().String()}, Weight: 2}, nil); code == 200 {
			t.Errorf("a job was begun: %s", text)
		}
		other = member(t, node.StoreDisk, dirs[1], first.PeerAddr())
		settled(t, 2, first, other)
		for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
			code, text := readiness(t, first)
			if code == http.StatusOK {
				break
			}
			if time.Now().After(until) {
				t.Fatalf("another has answered: %d %s", code, text)
			}
		}
		dial(t, first).check(20)
		dial(t, other).check(20)
	})
}

// readiness is what a node says when it is asked whether clients should be sent to it.
func readiness(t *testing.T, n *node.Node) (int, string) {
	t.Helper()
	code, text, err := readyz(t, n.HTTPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	return code, text
}

func readyz(t *testing.T, address string) (int, string, error) {
	resp, err := httpClient(t).Get("http://" + address + "/readyz")
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// Who was told to go on with an older copy does, also if it is started first and hears
// only later that others remember more.
func TestAnOlderCopyThatGoesOnIsStartedFirst(t *testing.T) {
	t.Parallel()
	dirs := []string{t.TempDir(), t.TempDir()}
	disk := func(i int) func(*node.Config) {
		return func(c *node.Config) { c.DataDir, c.Store, c.Restored = dirs[i], node.StoreDisk, true }
	}
	first := built(t, disk(0))
	second := built(t, disk(1), first.PeerAddr())
	settled(t, 2, first, second)
	dial(t, first).fill(0, 100)
	stop(t, first)
	old := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(old, os.DirFS(dirs[0])); err != nil {
		t.Fatal(err)
	}
	first = built(t, disk(0), second.PeerAddr()) // the second one remembers this
	settled(t, 2, first, second)
	stop(t, first)
	stop(t, second)
	dirs[0] = old
	first = built(t, disk(0))
	second = built(t, disk(1), first.PeerAddr())
	settled(t, 2, first, second)
	select {
	case <-first.Done():
		t.Fatal("it has ended")
	default:
	}
	dial(t, first).check(100)
}

// A wish for a new incarnation that was decided too late takes its seat from a node that serves, or from
// one that comes back with all that it held: what was acknowledged stays, and what was deleted too.
func TestAnIncarnationEndsLate(t *testing.T) {
	t.Parallel()
	for _, away := range []bool{false, true} {
		t.Run(fmt.Sprintf("away=%v", away), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				all, dir := three(t)
				c := dial(t, all[0])
				c.fill(0, 200)
				c.set("key300", "old")
				if away {
					stop(t, all[2])
				}
				id := all[2].ID()
				if err := all[0].Change(t.Context(), func(top *topology.Topology) (topology.Topology, error) { return top.StartNewIncarnation(id) }); err != nil {
					t.Fatal(err)
				}
				dial(t, all[1]).fill(200, 300)
				if got := c.line("delete key300\r\n"); got != "DELETED" {
					t.Fatal(got)
				}
				if away {
					all[2] = member(t, node.StoreDisk, dir, all[0].PeerAddr())
				}
				if i := incarnation(t, settled(t, 3, all...), all[2]); i != 2 {
					t.Errorf("incarnation %d", i)
				}
				stop(t, all[1])
				c = dial(t, all[2])
				c.check(300)
				if got := c.get("key300"); got != "" {
					t.Errorf("what was deleted is back: %q", got)
				}
			})
		})
	}
}
