package gatewaylink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// reply records the response to one request.
type reply struct {
	text     string
	rejected bool
	at       time.Time
}

func (r *reply) SendResponse(_ *peer.Request, text []byte, rejected bool) {
	r.text, r.rejected, r.at = string(text), rejected, time.Now()
}

// fakeCluster is the node state that tests modify. Its topology is just an epoch.
type fakeCluster struct {
	mu       sync.Mutex
	epoch    int
	addrs    map[string]string
	flushErr error
}

func (c *fakeCluster) startServer(t *testing.T) *Server {
	s := NewServer(ServerConfig{
		Clock: newClock(),
		UpdateSince: func(known json.RawMessage) (json.RawMessage, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if string(known) == `"x"` {
				return nil, errors.New("what is x?")
			}
			if current := fmt.Sprint(c.epoch); string(known) != current {
				return json.RawMessage(current), nil
			}
			return nil, nil
		},
		MemberAddrs: func() map[string]string {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.addrs
		},
		Flush:  func(topology.FlushScope, int64) error { return c.flushErr },
		BootID: func() uint64 { return 42 },
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { s.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	return s
}

func (c *fakeCluster) withLock(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func sendRequest(t *testing.T, s *Server, req request) *reply {
	t.Helper()
	text, err := json.Marshal(req)
	if err != nil {
		t.Fatal(err)
	}
	r := &reply{}
	s.Serve(peer.NewRequest(9, peer.MsgWatch, text, r))
	return r
}

// An outdated poll completes immediately. A current one waits for a change or for maxPollWait.
func TestLongPollWaitsForChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{epoch: 1, addrs: map[string]string{"a": "1"}}
		s := c.startServer(t)
		first := sendRequest(t, s, request{})
		want := fmt.Sprintf(`{"since":1,"places":{"a":"1"},"sum":%d,%s}`, digestAddrs(c.addrs), startClock)
		if first.text != want {
			t.Fatalf("%s, want %s", first.text, want)
		}
		same := request{KnownVersion: json.RawMessage("1"), AddrsDigest: digestAddrs(c.addrs)}
		pending, start := sendRequest(t, s, same), time.Now()
		synctest.Sleep(20 * time.Second)
		if pending.text != "" {
			t.Fatalf("nothing has changed: %s", pending.text)
		}
		c.withLock(func() { c.epoch = 2 })
		s.NotifyChange()
		synctest.Wait()
		if !strings.HasPrefix(pending.text, `{"since":2,"clock":`) || time.Since(start) != 20*time.Second {
			t.Errorf("after %v: %q", time.Since(start), pending.text)
		}
		c.withLock(func() { c.addrs = map[string]string{"a": "2"} })
		same.KnownVersion = json.RawMessage("2")
		pending = sendRequest(t, s, same)
		synctest.Sleep(checkInterval + time.Millisecond)
		if !strings.Contains(pending.text, `"places":{"a":"2"}`) {
			t.Errorf("an address has changed: %q", pending.text)
		}
		same.AddrsDigest = digestAddrs(c.addrs)
		pending = sendRequest(t, s, same)
		synctest.Sleep(maxPollWait + 2*checkInterval)
		if !strings.HasPrefix(pending.text, `{"clock":`) || len(s.waiting) != 0 {
			t.Errorf("after maxPollWait: response %q, %d polls pending", pending.text, len(s.waiting))
		}
	})
}

// Both pending and later polls learn of a shutdown.
func TestLongPollReportsShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{epoch: 1, addrs: map[string]string{}}
		s := c.startServer(t)
		same := request{KnownVersion: json.RawMessage("1"), AddrsDigest: digestAddrs(c.addrs)}
		pending := sendRequest(t, s, same)
		s.AnnounceShutdown()
		late := sendRequest(t, s, same)
		if pending.text != `{"leaves":42,`+startClock+`}` || late.text != pending.text {
			t.Errorf("%q, and later %q", pending.text, late.text)
		}
	})
}

// The server rejects invalid requests and excess polls. It distinguishes a flush that is in doubt
// from one that failed.
func TestServerRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{epoch: 1, addrs: map[string]string{}}
		s := c.startServer(t)
		if r := sendRequest(t, s, request{KnownVersion: json.RawMessage(`"x"`)}); !r.rejected || !strings.Contains(r.text, "what is x") {
			t.Errorf("%+v", r)
		}
		r := &reply{}
		s.Serve(peer.NewRequest(9, peer.MsgWatch, []byte("{"), r))
		if !r.rejected || !strings.Contains(r.text, "invalid request") {
			t.Errorf("%+v", r)
		}
		same := request{KnownVersion: json.RawMessage("1"), AddrsDigest: digestAddrs(c.addrs)}
		for range maxWaiting {
			sendRequest(t, s, same)
		}
		if r := sendRequest(t, s, same); !r.rejected {
			t.Error("a poll beyond maxWaiting was accepted")
		}
		at := int64(0)
		for _, test := range []struct {
			err      error
			text     string
			rejected bool
		}{
			{nil, `{}`, false},
			{manager.ErrInDoubt, `{"doubt":"in doubt"}`, false},
			{errors.New("not now"), "not now", true}, // it has certainly not happened
		} {
			c.flushErr = test.err
			r := sendRequest(t, s, request{FlushAt: &at})
			synctest.Wait()
			if r.text != test.text || r.rejected != test.rejected {
				t.Errorf("%v: %+v", test.err, r)
			}
		}
	})
}

// startClock is the time in a response at the start of a synctest bubble.
const startClock = `"clock":{"system":946684800000,"latest":946684800000}`

func newClock() *clock.Clock {
	return clock.New(func() int64 { return time.Now().UnixMilli() }, slog.New(slog.DiscardHandler))
}
