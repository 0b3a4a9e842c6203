package router_test

import (
	"strconv"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
)

// echo is a coordinator that answers one operation at a time, with its key.
type echo struct{}

func (echo) Do(b *unkai.Batch) {
	key := b.Ops[len(b.Results)].Key
	b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: b.Keep(key), CAS: 1}})
}

// served is a network in which one server answers for all nodes.
type served struct {
	mesh
	server *router.Server
}

func (s *served) Call(_ unkai.NodeID, c *peer.Call) {
	s.server.Serve(peer.NewRequest(1, c.Kind, c.Body, replyTo{c}))
}

type replyTo struct{ *peer.Call }

func (c replyTo) SendResponse(_ *peer.Request, reply []byte, _ bool) {
	c.Reply = append(c.Reply[:0], reply...)
	c.Done.CallDone(c.Call)
}

// The messages of one batch have the memory of those before, whose results stay as they were.
func TestResultsOutliveTheirMessages(t *testing.T) {
	top, members := three(t)
	network := &served{mesh{alive: members}, router.NewServer(echo{})}
	defer network.server.Close()
	g := router.New(router.Config{
		Self: 99, Network: network, Timeout: time.Hour, MaxRunning: 10,
		Topology: func() *topology.Topology { return top },
	})
	batches := make([]unkai.Batch, 50)
	for n := range batches {
		for i := range 1 + n%7 {
			batches[n].Add().Key = []byte(strconv.Itoa(10*n + i))
		}
		g.Do(&batches[n])
	}
	for _, b := range batches {
		for i, op := range b.Ops {
			if res := b.Results[i]; string(res.Item.Value) != string(op.Key) {
				t.Fatalf("%s is answered by %q, %v", op.Key, res.Item.Value, res.Err)
			}
		}
	}
}
