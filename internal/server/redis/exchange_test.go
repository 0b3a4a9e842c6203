package redis

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
)

// newFailingServer returns a server on which all writes fail, and reads of the key "bad".
func newFailingServer(t *testing.T) *testServer {
	s := newTestServer(t)
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if op.Kind == kv.Get && string(op.Key) != "bad" {
			return nil
		}
		return &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
	})
	return s
}

func TestFailureNeverInvitesRetry(t *testing.T) {
	c := newFailingServer(t).pipe()
	for _, pipeline := range []string{"SET a 1", "GET a; SET a 1", "MULTI; INCR a; EXEC", "WATCH a; MULTI; INCR a; EXEC"} {
		c.Want(pipeline, "-NOTAPPLIED ERR not applied: no quorum")
	}
}

// phpredis reads one line for EXEC and one for each queued request, and raises the errors among the latter.
func TestFailedExecHasALineForEachResult(t *testing.T) {
	for requests, want := range map[string]string{
		"SET a 1":             "-NOTAPPLIED ERR not applied: no quorum...",
		"GET a, GET b, GET c": "-CROSSSLOT...",
		"PUBLISH a b, GET a":  "-EXECABORT Transaction discarded because of: UNSUPPORTED ERR unknown command 'PUBLISH'...",
	} {
		for _, isWaiting := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				c := newFailingServer(t).pipe()
				c.Want("MULTI", "+OK")
				for request := range strings.SplitSeq(requests, ", ") {
					c.Want(request, "+QUEUED")
				}
				c.Want("EXEC", want)
				if !isWaiting {
					c.Want("PING", "+PONG")
					return
				}
				for range strings.SplitSeq(requests, ", ") {
					if got := c.Receive(); !strings.HasPrefix(got, strings.TrimSuffix(want, "...")) {
						t.Errorf("%s: a result is %q", requests, got)
					}
				}
				if got := c.Do("PING"); got == "+PONG" {
					t.Errorf("%s: the connection is still open", requests)
				}
			})
		}
	}
}

func TestConnectionClosesAfterScanThatDerailsPHPRedis(t *testing.T) {
	for requests, wantClosed := range map[string]bool{
		"HSCAN bad 0":                            true,
		"HSCAN a x":                              false,
		"GET bad":                                false,
		"CLIENT SETINFO lib-name x, HSCAN bad 0": false,
	} {
		c := newFailingServer(t).pipe()
		steps := strings.Split(requests, ", ")
		for _, request := range steps[:len(steps)-1] {
			c.Want(request, "...")
		}
		c.Want(steps[len(steps)-1], "-...")
		if got := c.Do("PING"); (got != "+PONG") != wantClosed {
			t.Errorf("%s: PING then returns %q", requests, got)
		}
	}
}
