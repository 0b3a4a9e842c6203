package e2e

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const (
	existing = 300 // keys of each application that are there all the time
	added    = 100 // keys that it sets in the end
)

// scene is what happens to the second of two servers that applications list. Each of them
// answers for all existing keys while it serves.
type scene struct {
	servers [2]*process
	strike  func()             // while applications ask
	right   func(library) bool // who is told the right values in the end
}

func everybody(library) bool        { return true }
func whoHasFailover(l library) bool { return l.failover }
func nobody(library) bool           { return false }

// caller is one application in a scene.
type caller struct {
	library
	application
	prefix string
	last   string // the marks of its last reading
	err    error  // what it must never be told
}

// reads asks for all existing keys, one after the other and many at once.
func (c *caller) reads() {
	if c.err != nil {
		return
	}
	c.last = ""
	for _, order := range []string{"get", "multi"} {
		marks, err := c.does(order, 0, existing)
		c.last += marks
		switch {
		case err != nil:
			c.err = fmt.Errorf("%s: %w", order, err)
		case len(marks) != existing:
			c.err = fmt.Errorf("%s: %d keys were answered with %q", order, existing, marks)
		case strings.Contains(marks, "X"), strings.Contains(marks, "-") && (order == "get" || !c.partial):
			c.err = fmt.Errorf("%s of keys that exist: %s", order, summary(marks))
		}
	}
}

func summary(marks string) string {
	return fmt.Sprintf("%d right, %d not found, %d wrong, %d errors", strings.Count(marks, "."),
		strings.Count(marks, "-"), strings.Count(marks, "X"), strings.Count(marks, "E"))
}

// played has all applications ask while it happens, and judges what they are told. The
// existing keys are stored at some servers.
func (s *scene) played(t *testing.T, stored ...*process) {
	var callers []*caller
	for i, l := range libraries {
		t.Run(l.name, func(missing *testing.T) {
			c := &caller{library: l, prefix: fmt.Sprintf("app%d-", i)}
			c.application = l.start(t, missing, c.prefix, []string{s.servers[0].addr, s.servers[1].addr})
			callers = append(callers, c)
		})
	}
	for _, p := range stored {
		w := connect(t, p)
		for _, c := range callers {
			var sets strings.Builder
			for i := range existing {
				key := fmt.Sprint(c.prefix, i)
				fmt.Fprintf(&sets, "set %s 0 0 %d\r\n%s\r\n", key, len(valueOf(key)), valueOf(key))
			}
			w.served(t, sets.String(), strings.TrimSuffix(strings.Repeat("STORED\n", existing), "\n"))
		}
	}
	read := func() {
		for _, c := range callers {
			c.reads()
		}
	}
	read()
	struck, told := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(told)
		for {
			select {
			case <-struck:
				read() // libraries may notice only now
				read()
				return
			default:
				read()
			}
		}
	}()
	func() {
		defer close(struck) // also when it fails the test
		s.strike()
	}()
	<-told
	for _, c := range callers {
		t.Logf("%s: %s", c.name, summary(c.last))
		switch {
		case c.err != nil:
			t.Errorf("%s: %v", c.name, c.err)
		case s.right(c.library) && strings.Trim(c.last, ".") != "":
			t.Errorf("%s: in the end not all is right: %s", c.name, summary(c.last))
		default:
			s.nothingLost(t, c)
		}
	}
}

// nothingLost has an application store values. It must be told of each that is not.
func (s *scene) nothingLost(t *testing.T, c *caller) {
	t.Helper()
	marks, err := c.does("set", existing, existing+added)
	if err != nil || len(marks) != added {
		t.Errorf("%s: set of %d keys: %q, %v", c.name, added, marks, err)
		return
	}
	there := map[string]bool{}
	for _, p := range s.servers {
		w, err := dial(p)
		for i := 0; i < added && err == nil; i++ { // until it answers no more, if it does at all
			var answer []unit
			answer, err = w.exchange(fmt.Appendf(nil, "get %s%d\r\n", c.prefix, existing+i))
			for _, u := range answer {
				there[string(bytes.TrimSuffix(u.value, []byte("\r\n")))] = true
			}
		}
		if w != nil {
			w.Close()
		}
	}
	lost := 0
	for i := range added {
		if marks[i] == '.' && !there[valueOf(fmt.Sprint(c.prefix, existing+i))] {
			lost++
		}
	}
	if lost > 0 && c.late {
		// An error in what it asks next is one.
		if marks, err = c.does("get", 0, existing); err == nil && strings.Contains(marks, "E") {
			return
		}
	}
	if lost > 0 && !c.silent {
		t.Errorf("%s: %d values were lost without an error", c.name, lost)
	}
}

// Of two nodes that know nothing of each other one is in trouble.
func TestLibrariesWithTwoNodes(t *testing.T) {
	long(t)
	for _, f := range []struct {
		name   string
		strike func(t *testing.T, p *process)
		right  func(library) bool
	}{
		{"killed", func(t *testing.T, p *process) { p.kill(t) }, whoHasFailover},
		{"stopped", func(t *testing.T, p *process) {
			p.signal(t, syscall.SIGTERM)
			p.awaitExit(t)
		}, whoHasFailover},
		{"full", fillMemory, everybody},
	} {
		t.Run(f.name, func(t *testing.T) {
			a, b := newServe(t, "memory").start(t), newServe(t, "memory", "--memory", "64MiB").start(t)
			s := scene{[2]*process{a, b}, func() { f.strike(t, b) }, f.right}
			s.played(t, a, b)
		})
	}
}

// fillMemory stores values until there is no room for small ones either.
func fillMemory(t *testing.T, p *process) {
	w := connect(t, p)
	for i, size := 0, 1<<20; size > 64; i++ {
		switch got := w.ask(t, fmt.Sprintf("set filler%d 0 0 %d\r\n%s\r\n", i, size, strings.Repeat("x", size))); got {
		case "STORED":
		case "SERVER_ERROR out of memory storing object":
			size /= 2
		default:
			t.Fatalf("filling %s: %s", p.name, got)
		}
	}
}

// One of two nodes waits for the cluster that it is to join. It would have answered by now,
// if it answered clients at all before it serves.
func TestLibrariesWithANodeThatStarts(t *testing.T) {
	long(t)
	a := newServe(t, "memory").start(t)
	b := newServe(t, "memory", "--request-timeout", "100ms", "--join", freeAddr(t)).launch(t)
	eventually(t, "it says how it is", func() error {
		return (&member{process: b}).page("/v1/status", new(struct{}))
	})
	s := scene{[2]*process{a, b}, func() {}, whoHasFailover}
	s.played(t, a)
}

// A node joins a cluster, is restarted, and dies, and then too few are left. Each of them
// answers for all keys.
func TestLibrariesWithACluster(t *testing.T) {
	long(t)
	c := &cluster{t: t}
	c.grow(3)
	c.members = append(c.members, &member{
		process: &process{addr: freeAddr(t), http: freeAddr(t)}, dir: filepath.Join(t.TempDir(), "data"),
	})
	for _, f := range []struct {
		name   string
		strike func(last *member)
		right  func(library) bool
	}{
		{"joining", func(*member) {
			c.run(3, c.members[0].peer)
			c.settled(4)
		}, whoHasFailover},
		{"restarted", func(last *member) {
			last.signal(t, syscall.SIGTERM)
			last.awaitExit(t)
			c.run(3, "")
		}, whoHasFailover},
		{"killed", func(last *member) { last.kill(t) }, whoHasFailover},
		{"without a quorum", func(*member) {
			c.members[1].kill(t)
			c.members[2].kill(t)
		}, nobody},
	} {
		t.Run(f.name, func(t *testing.T) {
			last := c.members[3]
			s := scene{[2]*process{c.members[0].process, last.process}, func() { f.strike(last) }, f.right}
			s.played(t, c.members[0].process)
		})
	}
}
