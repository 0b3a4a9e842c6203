package redis

import (
	"bytes"
	"testing"
	"time"

	"unkai"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/script"
)

// fakeNetwork passes each call to a function.
type fakeNetwork struct {
	peer.Network
	handle func(request []byte) ([]byte, error)
}

func (fakeNetwork) IsAlive(unkai.NodeID) bool { return true }

func (n fakeNetwork) Call(_ unkai.NodeID, c *peer.Call) {
	c.Reply, c.Err = n.handle(c.Body)
	c.Done.CallDone(c)
}

// newForwardingServer returns a server that shares the data of node, and considers keys contended.
func newForwardingServer(node *testServer, handle func([]byte) ([]byte, error), keys ...string) *testServer {
	s := newTestServer(node.t, allowNonAtomic, func(shared *frontend.Config, cfg *Config) {
		*shared = node.front.Config()
		cfg.Self, cfg.Network, cfg.ClearPrefix = 2, fakeNetwork{handle: handle}, node.clearPrefix
	})
	for _, key := range keys {
		s.server.queues.forwarder.contended[key] = contention{until: time.Now().Add(time.Hour)}
	}
	return s
}

func TestForwardedTaskRunsAtMostOnce(t *testing.T) {
	for err, want := range map[error]string{nil: ":1", &peer.RemoteError{}: ":1", peer.ErrConnLost: "-INDOUBT ERR in doubt..."} {
		node, calls := newTestServer(t), 0
		c := newForwardingServer(node, func(request []byte) (response []byte, _ error) {
			if calls++; peer.MayHaveExecuted(err) {
				response, _ = node.server.runForwarded(request)
			}
			return response, err
		}, "k").pipe()
		c.Want("EVAL return(redis.call('incr',KEYS[1])) 1 k", want)
		if c.Want("GET k", `$"1"`); calls != 1 {
			t.Errorf("%v: got %d calls", err, calls)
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
