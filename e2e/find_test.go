package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
)

const sessionKeys, sessionUsers = 400, 5

// sessions are keys that one client gives to users, while others ask for those of a user.
type sessions struct {
	acknowledged atomic.Int64

	mu     sync.Mutex
	writes []sessionWrite // that were begun, in their order
}

type sessionWrite struct {
	key          string
	user         int // below 0: it is deleted
	acknowledged bool
}

func (s *sessions) write(w *wire, k, user int) {
	key, value := fmt.Sprint("s:", k), fmt.Sprintf(`{"user":"u%d"}`, user)
	request := fmt.Sprintf("delete %s\r\n", key)
	if user >= 0 {
		request = fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
	}
	s.mu.Lock()
	s.writes = append(s.writes, sessionWrite{key: key, user: user})
	s.mu.Unlock()
	if _, err := w.attempt(request); err == nil {
		s.mu.Lock()
		s.writes[len(s.writes)-1].acknowledged = true
		s.mu.Unlock()
		s.acknowledged.Add(1)
	}
}

func (s *sessions) begun() []sessionWrite {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.writes)
}

// ask fails the test for a wrong answer, and gives an error for none.
func (s *sessions) ask(t *testing.T, at *member, user int) error {
	before := s.begun()
	out, err := exec.Command(built(t), "find", "s:", fmt.Sprint("user=u", user), "--json", "--http", at.http).Output()
	if err != nil {
		return err
	}
	// A key has what was acknowledged last before the question, or anything that was not by then.
	last, open := map[string]int{}, map[string][]int{}
	for i, w := range s.begun() {
		if _, known := last[w.key]; !known {
			last[w.key] = -1
		}
		if i < len(before) && before[i].acknowledged {
			last[w.key] = w.user
		} else {
			open[w.key] = append(open[w.key], w.user)
		}
	}
	found := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		var k api.Key
		err := json.Unmarshal([]byte(line), &k)
		if _, known := last[k.Key]; err != nil || !known || found[k.Key] {
			t.Errorf("%q is no key, or is found twice: %v", line, err)
		}
		found[k.Key] = true
	}
	for key, was := range last {
		may := append([]int{was}, open[key]...)
		if !slices.ContainsFunc(may, func(u int) bool { return (u == user) == found[key] }) {
			t.Errorf("after %d writes %s has one of the users %v, and is among those of %d: %v", len(before), key, may, user, found[key])
		}
	}
	return nil
}

// An index is built while a client writes, and a node is killed while another asks, too: whatever was
// acknowledged is found, and nothing that was deleted or changed.
func TestQuestionsUnderFaults(t *testing.T) {
	long(t)
	t.Parallel()
	c := &cluster{t: t}
	c.grow(3)
	var s sessions
	w := connect(t, c.members[0].process)
	for k := range sessionKeys {
		s.write(w, k, k%sessionUsers)
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	clients.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			s.write(w, i*7%sessionKeys, i%(sessionUsers+1)-1)
		}
	})
	if out, err := c.unkai(c.members[1], "index", "add", "s:", "user", "--wait"); err != nil {
		t.Fatalf("index add: %v\n%s", err, out)
	}
	var answered atomic.Int64
	clients.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if err := s.ask(t, c.members[i%2], i%sessionUsers); err != nil {
				t.Logf("a question is not answered: %v", err)
			} else {
				answered.Add(1)
			}
		}
	})
	more := func(what string, count *atomic.Int64, n int64) {
		for range n { // each has its own patience
			was := count.Load()
			eventually(t, what, func() error {
				if count.Load() == was {
					return fmt.Errorf("there are still %d", was)
				}
				return nil
			})
		}
	}
	more("another write is acknowledged", &s.acknowledged, 50)
	more("another question is answered", &answered, 2*sessionUsers)
	c.members[2].kill(t)
	more("another write is acknowledged after the kill", &s.acknowledged, 50)
	more("another question is answered after the kill", &answered, 2*sessionUsers)
	stop()
	clients.Wait()
	for user := range sessionUsers {
		eventually(t, "a question is answered", func() error { return s.ask(t, c.members[user%2], user) })
	}
	t.Logf("%d questions during %d writes", answered.Load(), s.acknowledged.Load())
}

// The node that made the first pages of a list is killed. The others go on, and each key is told once.
func TestListOutlivesItsNode(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	c.grow(3)
	const keys = 200
	c.fill(keys)
	told, victim := map[string]bool{}, c.members[2]
	for n, after := 0, ""; ; n++ {
		if len(told) >= keys/2 && !victim.gone() {
			victim.kill(t)
		}
		at := victim
		if victim.gone() {
			at = c.members[n%2]
		}
		var page api.KeyPage
		eventually(t, "a page is made", func() error { return at.page("/v1/keys?prefix=stays&limit=17"+after, &page) })
		for _, k := range page.Keys {
			if told[k.Key] {
				t.Fatalf("%s is told twice", k.Key)
			}
			told[k.Key] = true
		}
		if page.Cursor == "" {
			break
		}
		after = "&after=" + page.Cursor
	}
	if len(told) != keys || !victim.gone() {
		t.Errorf("%d of %d keys are told, and the node was killed meanwhile: %v", len(told), keys, victim.gone())
	}
}
