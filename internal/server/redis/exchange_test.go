package redis

import (
	"errors"
	"strings"
	"testing"

	"unkai"
)

// newFailingServer returns a server on which all writes fail, and reads of the key "bad".
func newFailingServer(t *testing.T) *testServer {
	s := newTestServer(t)
	s.setIntercept(func(op *unkai.Op) *unkai.Result {
		if op.Kind == unkai.Get && string(op.Key) != "bad" {
			return nil
		}
		return &unkai.Result{Status: unkai.Failed, Err: errors.New("no quorum")}
	})
	return s
}

func TestFailureNeverInvitesRetry(t *testing.T) {
	c := newFailingServer(t).pipe()
	for _, pipeline := range []string{"SET a 1", "GET a; SET a 1", "MULTI; INCR a; EXEC", "WATCH a; MULTI; INCR a; EXEC"} {
		c.Want(pipeline, "-NOTAPPLIED ERR not applied: no quorum")
	}
}

func TestConnectionClosesAfterErrorThatDerailsPHPRedis(t *testing.T) {
	for requests, wantClosed := range map[string]bool{
		"MULTI, SET a 1, EXEC":                   true,
		"MULTI, GET a, GET b, EXEC":              true,
		"MULTI, GET a, PUBLISH a b, EXEC":        true,
		"HSCAN bad 0":                            true,
		"HSCAN a x":                              false,
		"GET bad":                                false,
		"MULTI, GET a, GET, EXEC":                false,
		"MULTI; SET a 1; EXEC":                   false,
		"HELLO 3, MULTI, SET a 1, EXEC":          false,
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
