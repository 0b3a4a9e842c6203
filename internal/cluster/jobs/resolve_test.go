package jobs

import (
	"errors"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// If a new node has the address of a lost one, the operator must give an ID.
func TestResolveNodeRejectsAmbiguousAddress(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= 4; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	o := New(Config{Nodes: fakeNodes{peers: map[kv.NodeID]string{2: "10.0.0.2:11011", 3: "10.0.0.2:11011", 4: "10.0.0.4:11011"}}})
	_, err := resolveOne(o, &top, "10.0.0.2:11011")
	if !errors.Is(err, api.ErrBadRequest) || !strings.Contains(err.Error(), kv.NodeID(2).String()+", "+kv.NodeID(3).String()) {
		t.Error(err)
	}
	for name, want := range map[string]kv.NodeID{"10.0.0.4:11011": 4, kv.NodeID(3).String(): 3} {
		if id, err := resolveOne(o, &top, name); id != want || err != nil {
			t.Errorf("%s: %v %v", name, id, err)
		}
	}
	for _, name := range []string{"", "10.0.0.9:11011", "000"} {
		if id, err := resolveOne(o, &top, name); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("%q: %v %v", name, id, err)
		}
	}
}

func resolveOne(o *Operator, top *topology.Topology, name string) (kv.NodeID, error) {
	return o.requireOneNode(&top.View, name, o.findMembers(&top.View, name))
}

func TestResolveHostNames(t *testing.T) {
	const hexPrefix = kv.NodeID(0xdb20000000000001) // Its ID starts with another node's name
	var top topology.Topology
	top.Nodes = []topology.Node{
		{ID: 1, State: topology.Attached}, {ID: 2, State: topology.Attached}, {ID: 3, State: topology.Attached},
		{ID: 4, State: topology.Recognised}, {ID: hexPrefix, State: topology.Attached},
	}
	o := New(Config{Nodes: fakeNodes{names: map[kv.NodeID]string{1: "db1.example.com:11011", 2: "db2:11011", 3: "db3:11011", 4: "db3:11011"}}})
	for name, want := range map[string]kv.NodeID{
		"db1.example.com:11011": 1, "db1.example.com": 1, "db1": 1, "DB1:11011": 1, "db2": 2, "db20": hexPrefix,
		"db3": 0, "d": 0, "db": 0, "db2:1": 0, "db1.example": 0, ":11011": 0,
	} {
		if id, err := resolveOne(o, &top, name); id != want || (err == nil) != (want != 0) {
			t.Errorf("%q resolves to %v, %v; want %v", name, id, err, want)
		}
	}
	ids, err := o.resolveNodes(&top, api.JobRequest{Kind: "replace", Nodes: []string{"db3", "db3"}})
	if err != nil || len(ids) != 2 || ids[0] != 3 || ids[1] != 4 {
		t.Errorf("replace db3 db3 resolves to %v, %v; want the attached node and then the empty one", ids, err)
	}
}

// The states of nodes must not decide between different machines.
func TestResolveNodesRejectsAmbiguousShortName(t *testing.T) {
	var top topology.Topology
	top.Nodes = []topology.Node{
		{ID: 1, State: topology.Attached}, {ID: 2, State: topology.Recognised}, {ID: 3, State: topology.Recognised},
	}
	for _, other := range []string{"db.west:11011", "db.east:11012"} {
		o := New(Config{Nodes: fakeNodes{names: map[kv.NodeID]string{1: "db.east:11011", 2: other, 3: "spare:11011"}}})
		if ids, err := o.resolveNodes(&top, api.JobRequest{Kind: "replace", Nodes: []string{"db", "spare"}}); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("with %s, db resolves to %v, %v", other, ids, err)
		}
	}
}

func TestResolveLocalhost(t *testing.T) {
	var top topology.Topology
	top.Nodes = []topology.Node{{ID: 1}, {ID: 2}}
	o := New(Config{Nodes: fakeNodes{peers: map[kv.NodeID]string{1: "127.0.0.1:11011", 2: "127.0.0.1:11012"}}})
	if id, err := resolveOne(o, &top, "localhost:11012"); id != 2 || err != nil {
		t.Errorf("localhost:11012 resolves to %v, %v; want node 2", id, err)
	}
}

func TestResolveIPAddressWithoutPort(t *testing.T) {
	var top topology.Topology
	top.Nodes = []topology.Node{{ID: 1, State: topology.Attached}, {ID: 2, State: topology.Recognised}}
	request := api.JobRequest{Kind: "replace", Nodes: []string{"10.0.0.2", "10.0.0.2"}}
	o := New(Config{Nodes: fakeNodes{peers: map[kv.NodeID]string{1: "10.0.0.2:11011", 2: "10.0.0.2:11011"}}})
	if ids, err := o.resolveNodes(&top, request); err != nil || len(ids) != 2 || ids[0] != 1 || ids[1] != 2 {
		t.Errorf("the nodes are %v, %v; want the attached node and then the empty one", ids, err)
	}
	o = New(Config{Nodes: fakeNodes{peers: map[kv.NodeID]string{1: "10.0.0.2:11011", 2: "10.0.0.2:11012"}}})
	if ids, err := o.resolveNodes(&top, request); !errors.Is(err, api.ErrBadRequest) {
		t.Errorf("with two ports, the nodes are %v, %v", ids, err)
	}
}
