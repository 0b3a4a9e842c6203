package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/peer"
)

// reply is what one question was answered with.
type reply struct {
	text    string
	refused bool
	at      time.Time
}

// SendResponse implements peer.Asker.
func (r *reply) SendResponse(_ *peer.Request, text []byte, refused bool) {
	r.text, r.refused, r.at = string(text), refused, time.Now()
}

// cluster is a node's knowledge that tests change: a topology is a number here.
type cluster struct {
	mu     sync.Mutex
	epoch  int
	places map[string]string
	flush  error
}

func (c *cluster) open(t *testing.T) *Server {
	s := NewServer(ServerConfig{
		UpdateSince: func(known json.RawMessage) (json.RawMessage, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if string(known) == `"x"` {
				return nil, errors.New("what is x?")
			}
			if now := fmt.Sprint(c.epoch); string(known) != now {
				return json.RawMessage(now), nil
			}
			return nil, nil
		},
		MemberAddrs: func() map[string]string {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.places
		},
		Flush:  func(int64) error { return c.flush },
		BootID: func() uint64 { return 42 },
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { s.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	return s
}

func (c *cluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// pass lets time go by, and what is to happen until then.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func put(t *testing.T, s *Server, q question) *reply {
	t.Helper()
	text, err := json.Marshal(q)
	if err != nil {
		t.Fatal(err)
	}
	r := &reply{}
	s.Serve(peer.NewRequest(9, peer.MsgWatch, text, r))
	return r
}

// Who follows is told what is new at once, then waits until something changes, and no longer
// than is agreed.
func TestAFollowerWaitsForNews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{epoch: 1, places: map[string]string{"a": "1"}}
		s := c.open(t)
		first := put(t, s, question{})
		if want := fmt.Sprintf(`{"since":1,"places":{"a":"1"},"sum":%d}`, sumOf(c.places)); first.text != want {
			t.Fatalf("%s, want %s", first.text, want)
		}
		same := question{KnownVersion: json.RawMessage("1"), AddrsDigest: sumOf(c.places)}
		waits, began := put(t, s, same), time.Now()
		pass(20 * time.Second)
		if waits.text != "" {
			t.Fatalf("nothing has changed: %s", waits.text)
		}
		c.change(func() { c.epoch = 2 })
		s.NotifyChange()
		synctest.Wait()
		if waits.text != `{"since":2}` || time.Since(began) != 20*time.Second {
			t.Errorf("after %v: %q", time.Since(began), waits.text)
		}
		c.change(func() { c.places = map[string]string{"a": "2"} })
		same.KnownVersion = json.RawMessage("2")
		waits = put(t, s, same)
		pass(lookEvery + time.Millisecond)
		if !strings.Contains(waits.text, `"places":{"a":"2"}`) {
			t.Errorf("an address has changed: %q", waits.text)
		}
		same.AddrsDigest = sumOf(c.places)
		waits = put(t, s, same)
		pass(holdFor + 2*lookEvery)
		if waits.text != "{}" || len(s.waiting) != 0 {
			t.Errorf("after long: %q, and %d wait", waits.text, len(s.waiting))
		}
	})
}

// Who follows a node that ends is told so, also if it asks then.
func TestAFollowerHearsThatANodeLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{epoch: 1, places: map[string]string{}}
		s := c.open(t)
		same := question{KnownVersion: json.RawMessage("1"), AddrsDigest: sumOf(c.places)}
		waits := put(t, s, same)
		s.AnnounceShutdown()
		if late := put(t, s, same); waits.text != `{"leaves":42}` || late.text != waits.text {
			t.Errorf("%q, and later %q", waits.text, late.text)
		}
	})
}

// What is not understood is refused, and so are more than are bearable; and what a flush has
// come to is told apart from not having been asked for.
func TestAServerRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{epoch: 1, places: map[string]string{}}
		s := c.open(t)
		if r := put(t, s, question{KnownVersion: json.RawMessage(`"x"`)}); !r.refused || !strings.Contains(r.text, "what is x") {
			t.Errorf("%+v", r)
		}
		r := &reply{}
		s.Serve(peer.NewRequest(9, peer.MsgWatch, []byte("{"), r))
		if !r.refused || !strings.Contains(r.text, "invalid request") {
			t.Errorf("%+v", r)
		}
		same := question{KnownVersion: json.RawMessage("1"), AddrsDigest: sumOf(c.places)}
		for range maxWaiting {
			put(t, s, same)
		}
		if r := put(t, s, same); !r.refused {
			t.Error("one more than is bearable waits")
		}
		at := int64(0)
		for _, test := range []struct {
			err     error
			text    string
			refused bool
		}{
			{nil, `{}`, false},
			{manager.ErrInDoubt, `{"doubt":"in doubt"}`, false},
			{errors.New("not now"), "not now", true}, // it has certainly not happened
		} {
			c.flush = test.err
			r := put(t, s, question{FlushAt: &at})
			synctest.Wait()
			if r.text != test.text || r.refused != test.refused {
				t.Errorf("%v: %+v", test.err, r)
			}
		}
	})
}
