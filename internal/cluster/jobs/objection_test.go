package jobs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
)

// lone decides alone.
type lone struct{ top *topology.Topology }

func (l lone) Topology() *topology.Topology { return l.top }

func (l lone) LatestTopology(context.Context) *topology.Topology { return l.top }

func (l lone) ChangeTopology(_ context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
	next, err := f(l.top)
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		return nil, err
	}
	*l.top = next
	return l.top, nil
}

// answering is a company whose nodes say how they are.
type answering struct{ company }

func (a answering) FetchLoads(_ context.Context, top *topology.Topology) []topology.NodeLoad {
	out := make([]topology.NodeLoad, len(top.Nodes))
	for i, m := range top.Nodes {
		out[i] = topology.NodeLoad{Node: m.ID, Alive: a.here[m.ID]}
	}
	return out
}

// office is an operator of a cluster with N:R:W 3:2:2: the first nodes hold a share, and
// others wait for theirs.
func office(t *testing.T, attached, waiting int) (*Operator, *topology.Topology) {
	t.Helper()
	c := answering{company{here: map[unkai.NodeID]bool{1: true}, full: map[unkai.NodeID]bool{}, peers: map[unkai.NodeID]string{}}}
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	o := New(Config{Managers: lone{&top}, Nodes: c, FetchLoads: c.FetchLoads, RPC: rpc.NewEndpoint(0, offline{}), Now: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler)})
	become := becoming(t, &top)
	var ids []unkai.NodeID
	for i := 2; i <= attached+waiting; i++ {
		id := unkai.NodeID(i)
		c.here[id], c.peers[id] = true, "10.0.0."+id.String()[15:]+":11011"
		become(top.Join(topology.Node{ID: id, Weight: 1}))
		if i <= attached {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		become(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: ids}, nil, 1))
		ends(t, &top)
	}
	return o, &top
}

// ends brings the job that runs to its end.
func ends(t *testing.T, top *topology.Topology) {
	t.Helper()
	become := becoming(t, top)
	for top.Job != nil {
		if top.CountMigrating() == 0 {
			next, ok := top.AdvanceJob(nil, 2)
			if !ok {
				t.Fatalf("%+v", top.Job)
			}
			become(next, nil)
			continue
		}
		var all []unkai.Bucket
		for b := range unkai.Bucket(top.Buckets) {
			all = append(all, b)
		}
		become(top.AdvanceMigrations(all, all, 16, nil), nil)
	}
	strays := map[unkai.Seat][]unkai.Bucket{}
	for _, m := range top.Nodes {
		strays[m.Seat] = top.PendingDeletes(m.Seat)
	}
	become(top.ConfirmDeletes(strays), nil)
}

func wish(kind string, nodes ...string) api.JobRequest {
	return api.JobRequest{Kind: kind, Nodes: nodes}
}

// What leaves keys with fewer replicas than W, as configured, is refused unless somebody says
// force, whether they have looked at the plan or not; the plan says so too, and what to do.
func TestTooFewReplicasWantForce(t *testing.T) {
	two, three, four := unkai.NodeID(2).String(), unkai.NodeID(3).String(), unkai.NodeID(4).String()
	for _, test := range []struct {
		name              string
		attached, waiting int
		wish              api.JobRequest
		why               string // "": it begins
	}{
		{"one of three", 3, 0, wish("detach", three), ""},
		{"two of three", 3, 0, wish("detach", two, three), "each key would keep 1 replica, fewer than the 2 that --w requires; first start another node with --join, or use --force to proceed anyway"},
		{"two of three, and one waits", 3, 1, wish("detach", two, three), "'unkai attach " + four + "', or use --force"},
		{"just before another is attached", 2, 1, wish("detach", two), "'unkai replace " + two + " " + three + "' to replace it with an empty node, or use --force"},
		{"in the place of another", 2, 1, wish("replace", two, three), ""},
		{"the second of two", 1, 1, wish("attach", two), ""},
	} {
		o, top := office(t, test.attached, test.waiting)
		p, err := o.PlanJob(t.Context(), test.wish)
		if err != nil {
			t.Fatal(err)
		}
		if why := strings.Join(p.BlockingWarnings, "\n"); !strings.Contains(why, test.why) || (why == "") != (test.why == "") {
			t.Errorf("%s: the plan says %q", test.name, why)
		}
		for _, why := range p.BlockingWarnings {
			if !slices.Contains(p.Warnings, why) {
				t.Errorf("%s: who does not know of refusals is told %q", test.name, p.Warnings)
			}
		}
		for _, epoch := range []uint32{0, p.Epoch} {
			w := test.wish
			if w.Epoch = epoch; test.why == "" {
				continue
			}
			if _, err := o.StartJob(t.Context(), w); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), test.why) || top.Job != nil {
				t.Errorf("%s: %v", test.name, err)
			}
		}
		test.wish.Force = test.why != ""
		if j, err := o.StartJob(t.Context(), test.wish); err != nil || top.Job == nil || j.ID != top.Job.ID {
			t.Errorf("%s: %+v %v", test.name, j, err)
		}
	}
}

// Who asks for the same twice has made no mistake, whether it is under way or done, and
// however they call the node.
func TestTheSameTwice(t *testing.T) {
	same := func(o *Operator, w api.JobRequest, job int, says string) {
		t.Helper()
		p, err := o.PlanJob(t.Context(), w)
		if err != nil || !strings.Contains(p.NoOpReason, says) {
			t.Errorf("%+v: %q %v", w, p.NoOpReason, err)
		}
		if w.Nodes = p.Nodes; w.Kind == "rebalance" {
			w.Nodes = nil
		}
		if j, err := o.StartJob(t.Context(), w); err != nil || j.ID != job {
			t.Errorf("%+v: %+v %v", w, j, err)
		}
	}
	four, five := unkai.NodeID(4).String(), unkai.NodeID(5).String()
	for _, w := range []api.JobRequest{wish("detach", four), wish("replace", four, five), {Kind: "weigh", Nodes: []string{four}, Weight: 3}} {
		o, top := office(t, 4, 1)
		j, err := o.StartJob(t.Context(), w)
		if err != nil {
			t.Fatal(err)
		}
		same(o, w, j.ID, " job 2; run 'unkai jobs' to see its progress")
		ends(t, top)
		if w.Kind != "detach" {
			continue
		}
		for _, name := range []string{four, "10.0.0.4:11011"} {
			same(o, wish("detach", name), 0, "node "+four+": already removed; nothing to do")
		}
		if _, err := o.PlanJob(t.Context(), wish("weigh", four)); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("what has left can be weighed: %v", err)
		}
		p, err := o.PlanJob(t.Context(), wish("detach", four, unkai.NodeID(3).String()))
		if err != nil || !slices.Equal(p.Nodes, []string{unkai.NodeID(3).String()}) || p.NoOpReason != "" {
			t.Errorf("who is left is not taken out: %+v %v", p, err)
		}
	}
}
