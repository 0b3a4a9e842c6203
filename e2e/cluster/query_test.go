package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

const sessionKeys, sessionUsers = 400, 5

// sessionLog records the writes of one client that assigns session keys to users.
type sessionLog struct {
	acknowledged atomic.Int64

	mu     sync.Mutex
	writes []sessionWrite // All started writes, in order
}

type sessionWrite struct {
	key          string
	user         int // Negative for a delete
	acknowledged bool
}

func (s *sessionLog) assignUser(conn *harness.Conn, k, user int) {
	key, value := fmt.Sprint("s:", k), fmt.Sprintf(`{"user":"u%d"}`, user)
	request := fmt.Sprintf("delete %s\r\n", key)
	if user >= 0 {
		request = fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
	}
	s.mu.Lock()
	s.writes = append(s.writes, sessionWrite{key: key, user: user})
	s.mu.Unlock()
	if _, err := conn.TryRequest(request); err == nil {
		s.mu.Lock()
		s.writes[len(s.writes)-1].acknowledged = true
		s.mu.Unlock()
		s.acknowledged.Add(1)
	}
}

func (s *sessionLog) startedWrites() []sessionWrite {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.writes)
}

// checkQuery queries the keys of a user. It fails the test if the result is wrong, and returns an
// error if the query fails.
func (s *sessionLog) checkQuery(t *testing.T, at *harness.Member, user int) error {
	before := s.startedWrites()
	out, err := exec.Command(harness.BinaryPath(t), "find", "s:", fmt.Sprint("user=u", user), "--json", "--http", at.HTTPAddr).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return fmt.Errorf("%w: %s", err, exit.Stderr)
	} else if err != nil {
		return err
	}
	// A key holds the last write acknowledged before the query, or any write unacknowledged by
	// then.
	last, pending := map[string]int{}, map[string][]int{}
	for i, w := range s.startedWrites() {
		if _, known := last[w.key]; !known {
			last[w.key] = -1
		}
		if i < len(before) && before[i].acknowledged {
			last[w.key] = w.user
		} else {
			pending[w.key] = append(pending[w.key], w.user)
		}
	}
	found := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		var k api.Key
		err := json.Unmarshal([]byte(line), &k)
		if _, known := last[k.Key]; err != nil || !known || found[k.Key] {
			t.Errorf("%q is an unknown or duplicate key: %v", line, err)
		}
		found[k.Key] = true
	}
	for key, lastUser := range last {
		possible := append([]int{lastUser}, pending[key]...)
		if !slices.ContainsFunc(possible, func(u int) bool { return (u == user) == found[key] }) {
			t.Errorf("after %d writes, %s belongs to one of the users %v, but the query for user %d found it: %v", len(before), key, possible, user, found[key])
		}
	}
	return nil
}

// An index is built while a client writes, and a node is killed while another client queries.
// Queries find every acknowledged write, and no deleted or overwritten value.
func TestQueriesUnderFaults(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	var s sessionLog
	conn := harness.Connect(t, c.Members[0].Process)
	for k := range sessionKeys {
		s.assignUser(conn, k, k%sessionUsers)
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	clients.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			s.assignUser(conn, i*7%sessionKeys, i%(sessionUsers+1)-1)
		}
	})
	if out, err := c.RunCLI(c.Members[1], "index", "add", "s:", "user", "--wait"); err != nil {
		t.Fatalf("index add: %v\n%s", err, out)
	}
	c.AwaitReady(c.Members[0])
	var queries atomic.Int64
	var isKilled atomic.Bool
	clients.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := s.checkQuery(t, c.Members[i%2], i%sessionUsers); err == nil {
				queries.Add(1)
			} else if isKilled.Load() {
				t.Logf("a query failed after the kill: %v", err)
			} else {
				t.Errorf("a query failed in a healthy cluster: %v", err)
			}
		}
	})
	awaitMore := func(what string, count *atomic.Int64, n int64) {
		for range n { // Each step gets its own timeout
			previous := count.Load()
			harness.Eventually(t, what, func() error {
				if count.Load() == previous {
					return fmt.Errorf("the count is still %d", previous)
				}
				return nil
			})
		}
	}
	awaitMore("another write is acknowledged", &s.acknowledged, 50)
	awaitMore("another query succeeds", &queries, 2*sessionUsers)
	isKilled.Store(true)
	c.Members[2].Kill(t)
	awaitMore("another write is acknowledged after the kill", &s.acknowledged, 50)
	awaitMore("another query succeeds after the kill", &queries, 2*sessionUsers)
	stop()
	clients.Wait()
	c.AwaitReady(c.Members[0])
	for user := range sessionUsers {
		harness.MustSucceed(t, "query", func() error { return s.checkQuery(t, c.Members[user%2], user) })
	}
	t.Logf("%d queries during %d writes", queries.Load(), s.acknowledged.Load())
}

// The node that served the first pages of a key listing is killed. Other nodes continue from its
// cursor, and each key is listed once.
func TestListContinuesOnAnotherNode(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	const keys = 200
	c.WriteKeys(keys)
	listed, victim := map[string]bool{}, c.Members[2]
	for n, after := 0, ""; ; n++ {
		if len(listed) >= keys/2 && !victim.HasExited() {
			c.KillLastNode()
		}
		node := victim
		if victim.HasExited() {
			node = c.Members[n%2]
		}
		var page api.KeyPage
		harness.MustSucceed(t, "read the next page", func() error { return node.GetJSON("/v1/keys?prefix=stays&limit=17"+after, &page) })
		for _, k := range page.Keys {
			if listed[k.Key] {
				t.Fatalf("%s is listed twice", k.Key)
			}
			listed[k.Key] = true
		}
		if page.Cursor == "" {
			break
		}
		after = "&after=" + page.Cursor
	}
	if len(listed) != keys || !victim.HasExited() {
		t.Errorf("listed %d of %d keys; node killed: %v", len(listed), keys, victim.HasExited())
	}
}
