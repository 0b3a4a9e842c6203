package nodestate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/test/script"
)

// TestScripts runs the scenarios in testdata. Their cluster has N=3, R=2 and W=2, and its nodes are numbered from 1.
//
//	cluster NODES [zones=A,B,…]      starts a healthy cluster. The scripts look at a bucket on nodes 1, 2 and 3.
//	attach                           starts to migrate buckets to a new node.
//	view [at=NODE] NODE=WORD,… …     replaces the view of one node, or of all. A word is a state or a flag of a Peer.
//	home-node N                      sets the home node.
//	coordinator [zone=Z] [tried=N,…] prints the coordinator of a key.
//	leader [zone=Z]                  prints the bucket's leader as each running replica sees it.
//	replicas [failed=N,…] [copies=K] prints the replicas of a request. With copies, its key is always-writable.
//	handover                         prints the replicas whose rounds a new coordinator waits for.
//	timeout                          prints what a round does when its time is up.
//	cluster-wide                     prints how work on all buckets treats each node that is not healthy.
//
// The commands other than leader use the view of node 3.
func TestScripts(t *testing.T) {
	script.Run(t, func() func(script.Command) string { return new(cluster).execute })
}

type cluster struct {
	top   topology.Topology
	route *topology.Route
	views map[kv.NodeID]*nodestate.View
}

func newCluster(t *testing.T, nodes int, zones []string) *cluster {
	const buckets = 16
	zones = append(zones, make([]string, nodes)...)
	top := topology.New(42, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1, Zone: zones[0]})
	c := &cluster{top: top, views: map[kv.NodeID]*nodestate.View{}}
	c.attach(t, zones[1:nodes]...)
	var all []kv.Bucket
	for b := range kv.Bucket(buckets) {
		all = append(all, b)
	}
	for range buckets {
		c.top = c.top.AdvanceMigrations(all, nil, buckets, func(kv.Bucket) int64 { return 0 })
		c.top = c.top.AdvanceMigrations(nil, all, buckets, nil)
	}
	if err := c.top.Seal(); err != nil {
		t.Fatal(err)
	}
	c.route = new(*c.top.Route(0))
	c.route.Members = []kv.NodeID{1, 2, 3}
	for _, id := range c.top.NodeIDs() {
		c.views[id] = &nodestate.View{}
	}
	return c
}

// attach adds one node for each zone.
func (c *cluster) attach(t *testing.T, zones ...string) {
	var ids []kv.NodeID
	var err error
	for _, zone := range zones {
		id := kv.NodeID(len(c.top.Nodes) + 1)
		ids = append(ids, id)
		if c.top, err = c.top.Join(topology.Node{ID: id, Weight: 1, Zone: zone}); err != nil {
			t.Fatal(err)
		}
	}
	if c.top, err = c.top.Attach(ids...); err != nil {
		t.Fatal(err)
	}
	if err := c.top.Seal(); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) execute(cmd script.Command) string {
	view := c.views[3]
	switch cmd.Name {
	case "cluster":
		*c = *newCluster(cmd.T, cmd.Int(cmd.Words[0]), strings.Split(cmd.Options["zones"], ","))
	case "attach":
		c.attach(cmd.T, "")
	case "home-node":
		c.top.HomeNode = kv.NodeID(cmd.Int(cmd.Words[0]))
	case "view":
		c.setViews(cmd)
	case "coordinator":
		home := c.top.StrongHome(cmd.Options["zone"])
		return formatNode(view.Coordinator(&c.top.View, home, c.route, parseNodes(cmd, "tried")))
	case "leader":
		return c.formatLeaders(cmd.Options["zone"])
	case "replicas":
		return c.formatReplicas(cmd, view.Replicas(c.route))
	case "handover":
		isAwaited := func(id kv.NodeID) bool { return id != 3 && view.AwaitsRounds(c.route, id) }
		return "3 waits for " + c.formatMembers(c.selectMembers(isAwaited))
	case "timeout":
		return map[bool]string{true: "the write waits longer", false: "the write times out"}[view.ExtendsTimeout(c.route)]
	case "cluster-wide":
		return formatClusterWide(view)
	default:
		cmd.T.Fatalf("unknown command %q", cmd.Name)
	}
	return ""
}

func (c *cluster) setViews(cmd script.Command) {
	var list []nodestate.Peer
	for _, id := range c.top.NodeIDs() {
		list = append(list, parsePeer(cmd, id))
	}
	at := parseNodes(cmd, "at")
	for id := range c.views {
		if len(at) == 0 || slices.Contains(at, id) {
			c.views[id] = nodestate.New(&c.top.Placement, list)
		}
	}
}

func parsePeer(cmd script.Command, id kv.NodeID) nodestate.Peer {
	p := nodestate.Peer{ID: id}
	flags := map[string]*bool{"busy": &p.Busy, "full": &p.Full, "reuses-space": &p.ReusesSpace, "unaware": &p.Unaware}
	states := map[string]nodestate.State{"": nodestate.Healthy}
	for s := nodestate.Healthy; s <= nodestate.Down; s++ {
		states[s.String()] = s
	}
	for word := range strings.SplitSeq(cmd.Options[formatNode(id)], ",") {
		if state, ok := states[word]; ok {
			p.State = state
		} else if flag := flags[word]; flag != nil {
			*flag = true
		} else {
			cmd.T.Fatalf("unknown state or flag %q", word)
		}
	}
	return p
}

func parseNodes(cmd script.Command, option string) (ids []kv.NodeID) {
	for _, n := range cmd.Ints(cmd.Options[option]) {
		ids = append(ids, kv.NodeID(n))
	}
	return ids
}

func (c *cluster) formatLeaders(zone string) string {
	var out strings.Builder
	for _, id := range c.route.Members {
		view := c.views[id]
		if state := view.State(id); state == nodestate.Down || state == nodestate.Starting {
			continue
		}
		switch leader := view.Leader(&c.top.View, c.top.StrongHome(zone), c.route, id); {
		case leader == id:
			fmt.Fprintf(&out, "%d leads\n", id)
		case view.Peer(leader).Full:
			fmt.Fprintf(&out, "%d follows %d, and expires the overdue items\n", id, leader)
		default:
			fmt.Fprintf(&out, "%d follows %d\n", id, leader)
		}
	}
	return out.String()
}

func (c *cluster) formatReplicas(cmd script.Command, replicas nodestate.Replicas) string {
	failed := c.selectMembers(func(id kv.NodeID) bool { return slices.Contains(parseNodes(cmd, "failed"), id) })
	optional := replicas.Optional(c.route, failed|replicas.Full)
	if copies, ok := cmd.Options["copies"]; ok {
		optional = replicas.OptionalForCopies(c.route, cmd.Int(copies), failed)
	}
	required := replicas.Up &^ optional &^ failed
	return fmt.Sprintf("required %s; optional %s", c.formatMembers(required), c.formatMembers(optional))
}

func formatClusterWide(view *nodestate.View) string {
	var out strings.Builder
	for _, p := range view.Peers() {
		switch {
		case p.State == nodestate.Healthy:
		case view.IsUsable(p.ID):
			fmt.Fprintf(&out, "%d is used\n", p.ID)
		case view.Responds(p.ID):
			fmt.Fprintf(&out, "%d is skipped, but repaired\n", p.ID)
		default:
			fmt.Fprintf(&out, "%d is skipped\n", p.ID)
		}
	}
	return out.String()
}

func (c *cluster) selectMembers(isSelected func(kv.NodeID) bool) (m quorum.Mask) {
	for i, id := range c.route.Members {
		if isSelected(id) {
			m = m.With(i)
		}
	}
	return m
}

func (c *cluster) formatMembers(m quorum.Mask) string {
	var names []string
	for i, id := range c.route.Members {
		if m.Has(i) {
			names = append(names, formatNode(id))
		}
	}
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, " ")
}

func formatNode(id kv.NodeID) string {
	if id == 0 {
		return "none"
	}
	return fmt.Sprint(uint64(id))
}
