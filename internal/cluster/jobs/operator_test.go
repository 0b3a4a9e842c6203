package jobs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/test/peertest"
)

// fakeManagers commits every change immediately.
type fakeManagers struct{ top *topology.Topology }

func (l fakeManagers) Topology() *topology.Topology { return l.top }

func (l fakeManagers) LatestTopology(context.Context) *topology.Topology { return l.top }

func (l fakeManagers) ChangeTopology(_ context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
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

// reportingNodes adds FetchLoads to fakeNodes.
type reportingNodes struct{ fakeNodes }

func (a reportingNodes) FetchLoads(_ context.Context, top *topology.Topology) []topology.NodeLoad {
	out := make([]topology.NodeLoad, len(top.Nodes))
	for i, m := range top.Nodes {
		out[i] = topology.NodeLoad{Node: m.ID, Alive: a.reachable[m.ID]}
	}
	return out
}

// newTestOperator returns an Operator for a cluster with N:R:W 3:2:2. The attached nodes have the
// lowest IDs.
func newTestOperator(t *testing.T, attached, unattached int) (*Operator, *topology.Topology) {
	t.Helper()
	c := reportingNodes{fakeNodes{reachable: map[kv.NodeID]bool{1: true}, full: map[kv.NodeID]bool{}, peers: map[kv.NodeID]string{}}}
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	o := New(Config{Managers: fakeManagers{&top}, Nodes: c, FetchLoads: c.FetchLoads, RPC: rpc.NewEndpoint(0, new(peertest.Network)), Now: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler)})
	apply := newApplier(t, &top)
	var ids []kv.NodeID
	for i := 2; i <= attached+unattached; i++ {
		id := kv.NodeID(i)
		c.reachable[id], c.peers[id] = true, "10.0.0."+id.String()[15:]+":11011"
		apply(top.Join(topology.Node{ID: id, Weight: 1}))
		if i <= attached {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: ids}, nil, 1))
		finishJob(t, &top)
	}
	return o, &top
}

func finishJob(t *testing.T, top *topology.Topology) {
	t.Helper()
	apply := newApplier(t, top)
	for top.Job != nil {
		if top.CountMigrating() == 0 {
			next, ok := top.AdvanceJob(nil, 2)
			if !ok {
				t.Fatalf("%+v", top.Job)
			}
			apply(next, nil)
			continue
		}
		var all []kv.Bucket
		for b := range kv.Bucket(top.Buckets) {
			all = append(all, b)
		}
		apply(top.AdvanceMigrations(all, all, 16, nil), nil)
	}
	deleted := map[kv.Seat][]kv.Bucket{}
	for _, m := range top.Nodes {
		deleted[m.Seat] = top.PendingDeletes(m.Seat)
	}
	apply(top.ConfirmDeletes(deleted), nil)
}

func jobRequest(kind string, nodes ...string) api.JobRequest {
	return api.JobRequest{Kind: kind, Nodes: nodes}
}

// A change that leaves fewer replicas than the configured W requires --force, with or without a
// reviewed plan. The plan warns about it and suggests an alternative.
func TestTooFewReplicasRequireForce(t *testing.T) {
	two, three, four := kv.NodeID(2).String(), kv.NodeID(3).String(), kv.NodeID(4).String()
	for _, test := range []struct {
		name              string
		attached, waiting int
		req               api.JobRequest
		wantWarning       string // empty if the job starts
	}{
		{"one of three", 3, 0, jobRequest("detach", three), ""},
		{"two of three", 3, 0, jobRequest("detach", two, three), "each key would keep 1 replica, fewer than the 2 that the write quorum requires; first start another node with --join, or use --force to proceed anyway"},
		{"two of three, and one waits", 3, 1, jobRequest("detach", two, three), "'unkai attach " + four + "', or use --force"},
		{"just before another is attached", 2, 1, jobRequest("detach", two), "'unkai replace " + two + " " + three + "' to replace it with an empty node, or use --force"},
		{"in the place of another", 2, 1, jobRequest("replace", two, three), ""},
		{"the second of two", 1, 1, jobRequest("attach", two), ""},
	} {
		o, top := newTestOperator(t, test.attached, test.waiting)
		p, err := o.PlanJob(t.Context(), test.req)
		if err != nil {
			t.Fatal(err)
		}
		if warning := strings.Join(p.BlockingWarnings, "\n"); !strings.Contains(warning, test.wantWarning) || (warning == "") != (test.wantWarning == "") {
			t.Errorf("%s: got blocking warnings %q", test.name, warning)
		}
		for _, warning := range p.BlockingWarnings {
			if !slices.Contains(p.Warnings, warning) {
				t.Errorf("%s: a blocking warning is missing from the warnings %q", test.name, p.Warnings)
			}
		}
		for _, epoch := range []uint32{0, p.Epoch} {
			req := test.req
			if req.Epoch = epoch; test.wantWarning == "" {
				continue
			}
			if _, err := o.StartJob(t.Context(), req); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), test.wantWarning) || top.Job != nil {
				t.Errorf("%s: %v", test.name, err)
			}
		}
		test.req.Force = test.wantWarning != ""
		if j, err := o.StartJob(t.Context(), test.req); err != nil || top.Job == nil || j.ID != top.Job.ID {
			t.Errorf("%s: %+v %v", test.name, j, err)
		}
	}
}

// A repeated request succeeds while its job runs and after it ends, by node ID or by address.
func TestRepeatedRequestIsNoOp(t *testing.T) {
	checkNoOp := func(o *Operator, req api.JobRequest, job int, wantReason string) {
		t.Helper()
		p, err := o.PlanJob(t.Context(), req)
		if err != nil || !strings.Contains(p.NoOpReason, wantReason) {
			t.Errorf("%+v: %q %v", req, p.NoOpReason, err)
		}
		if req.Nodes = p.Nodes; req.Kind == "rebalance" {
			req.Nodes = nil
		}
		if j, err := o.StartJob(t.Context(), req); err != nil || j.ID != job {
			t.Errorf("%+v: %+v %v", req, j, err)
		}
	}
	four, five := kv.NodeID(4).String(), kv.NodeID(5).String()
	for _, req := range []api.JobRequest{jobRequest("detach", four), jobRequest("replace", four, five), {Kind: "weigh", Nodes: []string{four}, Weight: 3}} {
		o, top := newTestOperator(t, 4, 1)
		j, err := o.StartJob(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		checkNoOp(o, req, j.ID, " job 2; run 'unkai jobs' to see its progress")
		finishJob(t, top)
		if req.Kind != "detach" {
			continue
		}
		for _, name := range []string{four, "10.0.0.4:11011"} {
			checkNoOp(o, jobRequest("detach", name), 0, "node "+four+": already removed; nothing to do")
		}
		if _, err := o.PlanJob(t.Context(), jobRequest("weigh", four)); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("weighing a removed node: got %v, want ErrBadRequest", err)
		}
		p, err := o.PlanJob(t.Context(), jobRequest("detach", four, kv.NodeID(3).String()))
		if err != nil || !slices.Equal(p.Nodes, []string{kv.NodeID(3).String()}) || p.NoOpReason != "" {
			t.Errorf("the plan does not detach the remaining node: %+v %v", p, err)
		}
	}
}

// A write quorum that was never in effect, because there are too few nodes, does not block a lower
// replication factor.
func TestLoweringUnreachedReplicationFactor(t *testing.T) {
	o, top := newTestOperator(t, 3, 0)
	top.N, top.R, top.W = 5, 3, 3
	for replicas, wantBlocked := range map[int]bool{2: false, 1: true} {
		p, err := o.PlanJob(t.Context(), api.JobRequest{Kind: "replicas", Replicas: replicas})
		if err != nil || (len(p.BlockingWarnings) > 0) != wantBlocked {
			t.Errorf("%d replicas: %q, %v", replicas, p.BlockingWarnings, err)
		}
	}
}
