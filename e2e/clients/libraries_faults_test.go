package clients

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
)

const (
	numExistingKeys = 300 // Keys per application that exist throughout a scenario
	numAddedKeys    = 100 // Keys that each application sets at the end
)

// faultScenario injects a fault into the second of two servers that the applications use. Each
// server has all existing keys while it is up.
type faultScenario struct {
	servers     [2]*harness.Process
	injectFault func()             // Runs while the applications read
	mustRecover func(library) bool // Whether a library must read all values correctly at the end
}

func allLibraries(library) bool  { return true }
func hasFailover(l library) bool { return l.failover }
func noLibraries(library) bool   { return false }

// scenarioApp is one application in a faultScenario.
type scenarioApp struct {
	library
	application
	prefix      string
	lastResults string // Result codes of the last readAll
	err         error  // First unacceptable result
}

// readAll reads all existing keys, first with single gets and then with multi-gets.
func (c *scenarioApp) readAll() {
	if c.err != nil {
		return
	}
	c.lastResults = ""
	for _, op := range []string{"get", "multi"} {
		results, err := c.runOp(op, 0, numExistingKeys)
		c.lastResults += results
		switch {
		case err != nil:
			c.err = fmt.Errorf("%s: %w", op, err)
		case len(results) != numExistingKeys:
			c.err = fmt.Errorf("%s: %d keys returned the results %q", op, numExistingKeys, results)
		case strings.Contains(results, "X"), strings.Contains(results, "-") && (op == "get" || !c.omitsFailedKeys):
			c.err = fmt.Errorf("%s of keys that exist: %s", op, summarizeResults(results))
		}
	}
}

func summarizeResults(results string) string {
	return fmt.Sprintf("%d correct, %d not found, %d wrong, %d errors", strings.Count(results, "."),
		strings.Count(results, "-"), strings.Count(results, "X"), strings.Count(results, "E"))
}

// run stores the existing keys on the preloaded servers, injects the fault while all applications
// read, and checks their results.
func (s *faultScenario) run(t *testing.T, preloaded ...*harness.Process) {
	var apps []*scenarioApp
	for i, l := range libraries {
		t.Run(l.name, func(skipT *testing.T) {
			c := &scenarioApp{library: l, prefix: fmt.Sprintf("app%d-", i)}
			c.application = l.start(t, skipT, c.prefix, []string{s.servers[0].Addr, s.servers[1].Addr})
			apps = append(apps, c)
		})
	}
	for _, p := range preloaded {
		conn := harness.Connect(t, p)
		for _, c := range apps {
			var sets strings.Builder
			for i := range numExistingKeys {
				key := fmt.Sprint(c.prefix, i)
				fmt.Fprintf(&sets, "set %s 0 0 %d\r\n%s\r\n", key, len(valueOf(key)), valueOf(key))
			}
			conn.ExpectServed(t, sets.String(), strings.TrimSuffix(strings.Repeat("STORED\n", numExistingKeys), "\n"))
		}
	}
	read := func() {
		for _, c := range apps {
			c.readAll()
		}
	}
	read()
	injected, readerDone := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(readerDone)
		for {
			select {
			case <-injected:
				read() // A library may detect the fault only now
				read()
				return
			default:
				read()
			}
		}
	}()
	func() {
		defer close(injected) // Also if injectFault calls t.Fatal
		s.injectFault()
	}()
	<-readerDone
	for _, c := range apps {
		t.Logf("%s: %s", c.name, summarizeResults(c.lastResults))
		switch {
		case c.err != nil:
			t.Errorf("%s: %v", c.name, c.err)
		case s.mustRecover(c.library) && strings.Trim(c.lastResults, ".") != "":
			t.Errorf("%s: did not recover: %s", c.name, summarizeResults(c.lastResults))
		default:
			s.checkNoSilentLoss(t, c)
		}
	}
}

// checkNoSilentLoss sets new keys and checks that the library reports an error for each lost one.
func (s *faultScenario) checkNoSilentLoss(t *testing.T, c *scenarioApp) {
	t.Helper()
	results, err := c.runOp("set", numExistingKeys, numExistingKeys+numAddedKeys)
	if err != nil || len(results) != numAddedKeys {
		t.Errorf("%s: set of %d keys: %q, %v", c.name, numAddedKeys, results, err)
		return
	}
	stored := map[string]bool{}
	for _, p := range s.servers {
		conn, err := harness.Dial(p)
		for i := 0; i < numAddedKeys && err == nil; i++ { // The server may be down
			var replies []harness.Reply
			replies, err = conn.RoundTrip(fmt.Appendf(nil, "get %s%d\r\n", c.prefix, numExistingKeys+i))
			for _, reply := range replies {
				stored[string(bytes.TrimSuffix(reply.Value, []byte("\r\n")))] = true
			}
		}
		if conn != nil {
			conn.Close()
		}
	}
	lost := 0
	for i := range numAddedKeys {
		if results[i] == '.' && !stored[valueOf(fmt.Sprint(c.prefix, numExistingKeys+i))] {
			lost++
		}
	}
	if lost > 0 && c.reportsErrorsLate {
		// The library may report the error on its next operation.
		if results, err = c.runOp("get", 0, numExistingKeys); err == nil && strings.Contains(results, "E") {
			return
		}
	}
	if lost > 0 && !c.dropsErrors {
		t.Errorf("%s: %d values were lost without an error", c.name, lost)
	}
}

// One of two independent nodes is killed, stopped or out of memory.
func TestLibrariesWithTwoNodes(t *testing.T) {
	harness.RequireFullTier(t)
	for _, f := range []struct {
		name        string
		injectFault func(t *testing.T, p *harness.Process)
		mustRecover func(library) bool
	}{
		{"killed", func(t *testing.T, p *harness.Process) { p.Kill(t) }, hasFailover},
		{"stopped", func(t *testing.T, p *harness.Process) {
			p.SendSignal(t, syscall.SIGTERM)
			p.AwaitExit(t)
		}, hasFailover},
		{"full", fillMemory, allLibraries},
	} {
		t.Run(f.name, func(t *testing.T) {
			a, b := harness.NewServerConfig(t, "memory").Start(t), harness.NewServerConfig(t, "memory", "--memory", "64MiB").Start(t)
			s := faultScenario{[2]*harness.Process{a, b}, func() { f.injectFault(t, b) }, f.mustRecover}
			s.run(t, a, b)
		})
	}
}

// fillMemory stores values until even small ones are rejected.
func fillMemory(t *testing.T, p *harness.Process) {
	conn := harness.Connect(t, p)
	for i, size := 0, 1<<20; size > 64; i++ {
		switch got := conn.MustRequest(t, fmt.Sprintf("set filler%d 0 0 %d\r\n%s\r\n", i, size, strings.Repeat("x", size))); got {
		case "STORED":
		case "SERVER_ERROR out of memory storing object":
			size /= 2
		default:
			t.Fatalf("filling %s: %s", p.Name, got)
		}
	}
}

// One of two nodes is waiting to join a cluster that does not exist. Its request timeout is short,
// so the test would notice if the node replied to clients before it is ready.
func TestLibrariesWithStartingNode(t *testing.T) {
	harness.RequireFullTier(t)
	a := harness.NewServerConfig(t, "memory").Start(t)
	b := harness.NewServerConfig(t, "memory", "--request-timeout", "100ms", "--join", harness.FreeAddr(t)).StartAsync(t)
	harness.Eventually(t, "the node reports its status", func() error {
		return (&harness.Member{Process: b}).GetJSON("/v1/status", new(struct{}))
	})
	s := faultScenario{[2]*harness.Process{a, b}, func() {}, hasFailover}
	s.run(t, a)
}

// A node joins a cluster, restarts and is killed, and then the cluster loses its quorum.
func TestLibrariesWithACluster(t *testing.T) {
	harness.RequireFullTier(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	c.Members = append(c.Members, &harness.Member{
		Process: &harness.Process{Addr: harness.FreeAddr(t), HTTPAddr: harness.FreeAddr(t)}, Dir: filepath.Join(t.TempDir(), "data"),
	})
	for _, f := range []struct {
		name        string
		injectFault func(last *harness.Member)
		mustRecover func(library) bool
	}{
		{"joining", func(*harness.Member) {
			c.StartNode(3, c.Members[0].Peer)
			c.AwaitStable(4)
		}, hasFailover},
		{"restarted", func(last *harness.Member) {
			last.SendSignal(t, syscall.SIGTERM)
			last.AwaitExit(t)
			c.StartNode(3, "")
		}, hasFailover},
		{"killed", func(last *harness.Member) { last.Kill(t) }, hasFailover},
		{"without a quorum", func(*harness.Member) {
			c.Members[1].Kill(t)
			c.Members[2].Kill(t)
		}, noLibraries},
	} {
		t.Run(f.name, func(t *testing.T) {
			last := c.Members[3]
			s := faultScenario{[2]*harness.Process{c.Members[0].Process, last.Process}, func() { f.injectFault(last) }, f.mustRecover}
			s.run(t, c.Members[0].Process)
		})
	}
}
