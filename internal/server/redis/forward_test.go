package redis

import (
	"bytes"
	"testing"
	"time"

	"unkai/internal/peer"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/script"
	"unkai/internal/test/peertest"
)

// newNetwork returns a network in which s is node 1.
func (s *testServer) newNetwork() *peertest.Network {
	return peertest.New(peertest.Node{Serve: s.server.Serve}, 1)
}

// newForwardingServer returns a server that shares the data of node, and considers keys contended.
func newForwardingServer(node *testServer, network *peertest.Network, keys ...string) *testServer {
	s := newTestServer(node.t, allowNonAtomic, func(shared *frontend.Config, cfg *Config) {
		*shared = node.front.Config()
		cfg.Self, cfg.Network, cfg.ClearPrefix = 2, network, node.clearPrefix
	})
	for _, key := range keys {
		s.server.queues.forwarder.contended[key] = contention{until: time.Now().Add(time.Hour)}
	}
	return s
}

func TestForwardedTaskRunsAtMostOnce(t *testing.T) {
	for _, test := range []struct {
		peer peertest.Node
		want string
	}{
		{peertest.Node{}, ":1"},
		{peertest.Node{Err: &peer.RemoteError{}}, ":1"},
		{peertest.Node{LoseReply: true}, "-INDOUBT ERR in doubt..."},
	} {
		node := newTestServer(t)
		test.peer.Serve = node.server.Serve
		network := peertest.New(test.peer, 1)
		c := newForwardingServer(node, network, "k").pipe()
		c.Want("EVAL return(redis.call('incr',KEYS[1])) 1 k", test.want)
		c.Want("GET k", `$"1"`)
		if calls := len(network.Traffic().Called); calls != 1 {
			t.Errorf("%+v: got %d calls, want 1", test.peer, calls)
		}
	}
}

func FuzzForwardedMessages(f *testing.F) {
	scripts := script.NewEngine()
	source := []byte("return {1, {redis.call('get', 'k')}}")
	eval := call{script: &scriptCall{source: source, keyName: []byte("k")}}
	exec := &task{isExec: true, watched: new(version), maxValueLen: 100, calls: []call{{args: bytes.Fields([]byte("incr k"))}, eval, eval}}
	request, _ := encodeTasks([]byte("k"), []*task{exec})
	f.Add(request)
	f.Fuzz(func(t *testing.T, message []byte) {
		_ = decodeOutcomes(message, []*task{{}}) // It must not panic
		response, err := newTestServer(t).server.runForwarded(message)
		if tasks, _ := decodeTasks(message, scripts); err == nil && decodeOutcomes(response, tasks) != nil {
			t.Errorf("invalid response %q", response)
		}
	})
}
