package netclient

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

func TestClientStaysWithItsCluster(t *testing.T) {
	for name, handshake := range map[string]string{
		"node":      "OK @1000 8 4 0",
		"gateway":   "OK @1000 0 2 99",
		"memcached": "ERROR",
	} {
		synctest.Test(t, func(t *testing.T) {
			seeds := []string{"a:1", "b:1"}
			c, f := startFakes(t, seeds, []string{"NF"}, []string{"HD"})
			f.mu.Lock()
			f.foreign = "a:1"
			f.handshake = handshake
			f.generation++
			f.mu.Unlock()
			for range 5 {
				if res := runOp(t.Context(), c, kv.Delete); res.Status != kv.OK || f.takeReceived() != "b:1" {
					t.Errorf("%s: status %d (%v)", name, res.Status, res.Err)
				}
				time.Sleep(routesInterval)
			}
			for _, slowAddr := range seeds {
				_, err := Dial(t.Context(), Config{Addrs: seeds, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
					if addr == slowAddr {
						time.Sleep(seedGracePeriod / 2)
					}
					return f.dial(ctx, addr)
				}})
				if !errors.Is(err, ErrOtherCluster) {
					t.Errorf("%s: Dial returned %v while %s was slow", name, err, slowAddr)
				}
			}
		})
	}
}

func TestDiscoveredServerMustIdentifyItselfBeforeLogin(t *testing.T) {
	c := newClient(Config{Addrs: []string{"a:1"}})
	defer c.cancel(errClosed)
	if err := c.newNode("b:1", true).checkBeforeLogin(0); !errors.Is(err, errUnidentified) {
		t.Errorf("got %v", err)
	}
}

func TestSilentConnectionsAreReplacedTogether(t *testing.T) {
	outages := []time.Duration{0, 3 * time.Second, 9 * time.Second, time.Minute}
	// These outages end just after a request has timed out, while the next one opens a connection.
	for late := time.Duration(0); late < time.Second; late += 100 * time.Millisecond {
		outages = append(outages, 10*time.Second+late)
	}
	for _, outage := range outages {
		for _, first := range []kv.Kind{kv.Get, kv.Delete} {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeCluster{replies: map[string][]string{"a:1": {"NF"}, "b:1": {"NF"}, "c:1": {"NF"}}, paused: map[string]bool{}}
				c, err := Dial(t.Context(), Config{Addrs: []string{"a:1", "b:1", "c:1"}, Dial: f.dial, DisableRouting: true})
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = c.Close() }()
				useAllConns := func() (failures int) {
					for i := range 200 {
						b := kv.Batch{Ops: []kv.Op{{Kind: []kv.Kind{kv.Get, kv.Delete}[i%2], Key: []byte{'k', byte(i)}}}}
						if c.Do(t.Context(), &b); b.Results[0].Err != nil {
							failures++
						}
					}
					return failures
				}
				changeAddresses := func(isDown bool) {
					f.mu.Lock()
					defer f.mu.Unlock()
					f.generation++
					for addr := range f.replies {
						f.paused[addr] = isDown
					}
				}
				useAllConns()
				changeAddresses(outage > 0)
				if outage > 0 {
					time.AfterFunc(outage, func() { changeAddresses(false) })
				}
				end := time.Now().Add(outage)
				runOp(t.Context(), c, first)
				for time.Now().Before(end) {
					runOp(t.Context(), c, first)
				}
				if failures := useAllConns(); failures > 0 || time.Since(end) > 4*time.Second {
					t.Errorf("%v, outage of %v: %d later failures, and recovery took %v", first, outage, failures, time.Since(end))
				}
			})
		}
	}
}

// The write opens the first connection. The liveness checks open the later ones, which are ready earlier.
func TestWriteOutlastsASlowLogin(t *testing.T) {
	const firstLogin = 3500 * time.Millisecond
	for name, test := range map[string]struct {
		laterLogin     time.Duration
		disableRetries bool
		wantAbandoned  int32
	}{
		"all logins are slow":           {laterLogin: 1500 * time.Millisecond},
		"one login is slow":             {wantAbandoned: 1},
		"one login is slow, no retries": {disableRetries: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeCluster{replies: map[string][]string{"a:1": {"HD"}}, paused: map[string]bool{}}
				var dials, abandoned atomic.Int32
				dial := func(ctx context.Context, addr string) (net.Conn, error) {
					login := test.laterLogin
					if dials.Add(1) == 1 {
						login = firstLogin
					}
					if err := wait.Sleep(ctx, login); err != nil {
						abandoned.Add(1)
						return nil, err
					}
					return f.dial(ctx, addr)
				}
				c := New(Config{
					Addrs: []string{"a:1"}, Dial: dial, DisableRouting: true, DisableRetries: test.disableRetries,
				})
				defer func() { _ = c.Close() }()
				res := runOp(t.Context(), c, kv.Delete)
				if got := f.takeReceived(); res.Status != kv.OK || got != "a:1" {
					t.Errorf("status %d (%v) from %q", res.Status, res.Err, got)
				}
				if dials.Load() < 2 {
					t.Error("no liveness check opened a newer connection")
				}
				if got := abandoned.Load(); got != test.wantAbandoned {
					t.Errorf("the client abandoned %d logins, want %d", got, test.wantAbandoned)
				}
			})
		})
	}
}

// pausedConn delays replies until the time at which its server resumes.
type pausedConn struct {
	net.Conn
	resumeAt *atomic.Int64
}

func (c pausedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Until(time.Unix(0, c.resumeAt.Load())))
	return n, err
}

func TestWriteOutlastsAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var resumeAt atomic.Int64
		f := &fakeCluster{replies: map[string][]string{"a:1": {"HD"}}, paused: map[string]bool{}}
		c := NewPinned(Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			nc, err := f.dial(ctx, addr)
			return pausedConn{nc, &resumeAt}, err
		}}, "a:1")
		defer func() { _ = c.Close() }()
		for d := time.Duration(0); d < 8*time.Second; d += 330 * time.Millisecond {
			resumeAt.Store(time.Now().Add(d).UnixNano())
			if res := runOp(t.Context(), c, kv.Delete); res.Status != kv.OK {
				t.Errorf("pause of %v: %v", d, res.Err)
			}
		}
	})
}
