package redis

import (
	"context"
	"errors"
	"sync"
	"time"

	"unkai"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
)

// The queues of several processes would compete for a hot key, and the one nearest to the key's
// coordinator would starve the others. After a conflict, a process therefore forwards the key's tasks
// to the coordinator's queue until the key is idle. Safety does not depend on this, because every
// commit is conditional.

const (
	// forwardTime is how long a conflict or a forwarded request determines where a key's tasks run.
	forwardTime = 2 * time.Second
	// maxContendedKeys limits the keys whose conflicts are remembered.
	maxContendedKeys = 16 << 10
	// callTimeouts is the timeout of a forwarded request as a multiple of Config.Timeout: one each for
	// the queue, the read and the commit.
	callTimeouts = 3
)

// forwarder sends the tasks of contended keys to their coordinators.
type forwarder struct {
	Config
	front *frontend.Server

	mu        sync.Mutex
	contended map[string]contention
}

type contention struct {
	until   time.Time
	refused bool // The coordinator did not run the tasks, for example because it has no Redis port
}

func (f *forwarder) recordConflict(key []byte) { f.record(key, false) }

func (f *forwarder) record(key []byte, refused bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.contended) >= maxContendedKeys {
		clear(f.contended)
	}
	now := time.Now()
	if old := f.contended[string(key)]; !old.refused || now.After(old.until) {
		f.contended[string(key)] = contention{until: now.Add(forwardTime), refused: refused}
	}
}

// findTarget returns the node that should run a key's tasks, or 0 if this process should.
func (f *forwarder) findTarget(key []byte) unkai.NodeID {
	f.mu.Lock()
	c, ok := f.contended[string(key)]
	f.mu.Unlock()
	if !ok || c.refused || time.Now().After(c.until) {
		return 0
	}
	top := f.Topology()
	place := top.LocateKey(append([]byte(f.KeyPrefix), key...), new(unkai.Placement))
	target := top.Coordinator(place, func(id unkai.NodeID) bool { return id == f.Self || f.Network.IsAlive(id) })
	if target == f.Self || place.IsEventual {
		return 0
	}
	return target
}

// forward runs the first tasks of a key on another node, and returns how many have an outcome.
func (f *forwarder) forward(key []byte, tasks []*task) int {
	target := f.findTarget(key)
	if target == 0 {
		return 0
	}
	request, n := encodeTasks(append([]byte(f.KeyPrefix), key...), tasks)
	if n == 0 {
		return 0
	}
	start := time.Now()
	response, err := peer.CallSyncWithTimeout(context.Background(), callTimeouts*f.Timeout, f.Network, target, peer.MsgRedis, request)
	if err == nil {
		err = decodeOutcomes(response, tasks[:n])
	}
	f.record(key, err != nil || tasks[0].err != nil)
	if err != nil && !peer.MayHaveExecuted(err) {
		return 0
	}
	for _, t := range tasks[:n] {
		t.waited, t.ran = start.Sub(t.arrival), 0
		if t.memory.release(f.front); err != nil {
			t.wrote = t.mayWrite()
			t.loseReply(err)
		} else if t.err == nil && !t.memory.grow(f.front, sizeOf(t.reply)) {
			t.loseReply(frontend.ErrNoBufferMemory)
		}
	}
	return n
}

// Serve implements peer.Handler for peer.MsgRedis. The sender has checked the clients' permissions,
// as for any operation from a peer. It runs the tasks itself if they are rejected.
func (s *Server) Serve(req *peer.Request) {
	started := s.front.TryGo(func() {
		if response, err := s.runForwarded(req.Body); err != nil {
			req.RejectError(err)
		} else {
			req.Respond(response)
		}
	})
	if !started {
		req.Reject("this node is busy or stopping")
	}
}

// runForwarded returns an error only if no task has run.
func (s *Server) runForwarded(request []byte) ([]byte, error) {
	tasks, err := decodeTasks(request, s.Scripts)
	if err != nil {
		return nil, err
	}
	if s.isEventual(tasks[0].key) {
		return nil, errors.New("the key is always-writable")
	}
	s.queues.run(nil, tasks)
	response := encodeOutcomes(tasks)
	for _, t := range tasks {
		t.memory.release(s.front)
	}
	return response, nil
}
