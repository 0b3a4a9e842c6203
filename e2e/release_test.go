package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
)

// releases lists the commits of earlier releases, oldest first. This version opens their data
// directories and works in one cluster with their nodes. CHANGELOG.md has the same list.
var releases = []string{
	"a458ef85b74aec073ffdeb4b8fd0154e4c40601d", // 0.1.0
	"a6586b81ff2b5209ce6e5ea69e5df7c21812c148", // 0.2.0
	"2b6d454068fc1b213bd6856da7d45f8e85be0efc", // 0.2.0
	"24ab650f3622e7960a8b6eb849318c91a8cfbebf", // 0.2.0
}

var (
	// withoutTerms are those that cannot store index terms that a client supplies.
	withoutTerms = releases[:2]
	// neighbours are those whose nodes are tried in one cluster with this version's.
	neighbours = []string{releases[0], releases[len(releases)-1]}
)

// onEveryRelease runs a test with the binary of each release, or outside the full tier with
// that of the last one given.
func onEveryRelease(t *testing.T, releases []string, test func(t *testing.T, old string)) {
	for i, commit := range releases {
		t.Run(commit[:7], func(t *testing.T) {
			if i < len(releases)-1 {
				long(t)
			}
			build, _ := releaseBuilds.LoadOrStore(commit, sync.OnceValues(func() (string, error) { return buildRelease(commit) }))
			old, err := build.(func() (string, error))()
			if errors.Is(err, errNoHistory) {
				skip(t, "%v", err)
			}
			if err != nil {
				t.Fatal(err)
			}
			test(t, old)
		})
	}
}

var (
	releaseBuilds sync.Map // by commit
	errNoHistory  = errors.New("the sources of an earlier release are missing: this has to be a clone with its whole history")
)

// buildRelease returns the binary of a commit. It keeps binaries in the user's cache directory,
// if there is one.
func buildRelease(commit string) (string, error) {
	cache, err := os.UserCacheDir()
	if cache = filepath.Join(cache, "unkai-e2e"); err != nil || os.MkdirAll(cache, 0o755) != nil {
		cache = scratch
	}
	program := filepath.Join(cache, fmt.Sprintf("unkai-%s-%s-%s", commit, runtime.GOOS, runtime.GOARCH))
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	dir := filepath.Join(scratch, commit)
	sources := dir + ".tar"
	if out, err := exec.Command("git", "-C", "..", "archive", "-o", sources, commit).CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w (git archive %s: %w: %s)", errNoHistory, commit, err, out)
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	if out, err := exec.Command("tar", "-x", "-f", sources, "-C", dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("unpacking %s: %w: %s", commit, err, out)
	}
	// The rename keeps a concurrent run from starting a partly written binary.
	partial := fmt.Sprint(program, ".", os.Getpid())
	cmd := exec.Command("go", "build", "-pgo=off", "-buildvcs=false", "-o", partial, "./cmd/unkai")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building %s: %w\n%s", commit, err, out)
	}
	return program, os.Rename(partial, program)
}

// A node's data directory goes to and fro between the earlier release and this version,
// after kills and after orderly stops. Each time all is there that was acknowledged, and
// nothing that was deleted.
func TestDirectoryOfEarlierRelease(t *testing.T) {
	t.Parallel()
	onEveryRelease(t, releases, func(t *testing.T, old string) {
		s, seed := newServe(t, "disk"), seed(t)
		s.program = old
		p := s.start(t)
		l := newLedger(t, p)
		for round := range 4 {
			l.orderly = round%4 > 1
			l.loadUntil(t, p, seed+uint64(round), 2000, func() {
				if l.orderly {
					p.signal(t, syscall.SIGTERM)
				} else {
					p.kill(t)
				}
			})
			if code := p.awaitExit(t); l.orderly && code != 0 {
				t.Fatalf("exit code %d", code)
			}
			if s.program == "" {
				s.program = old
			} else {
				s.program = ""
			}
			p = s.start(t)
			if l.check(t, p); t.Failed() {
				t.Fatalf("in round %d, of %q", round, s.program)
			}
		}
	})
}

// What a node is and what it was told stays, whichever version it runs.
func TestNodeOfEarlierRelease(t *testing.T) {
	long(t)
	t.Parallel()
	onEveryRelease(t, releases, func(t *testing.T, old string) {
		onEveryStore(t, func(t *testing.T, store string) {
			s := newServe(t, store, "--buckets", "64", "--zone", "rack 7", "--weight", "3", "--auto-replace", "30m", "--n", "5", "--r", "3", "--w", "3")
			s.program = old
			p := s.start(t)
			s.options = nil
			w := connect(t, p)
			w.want(t, "set flushed 0 0 1\r\nx\r\nflush_all\r\nset flags 4294967295 0 1\r\nx\r\nset empty 0 0 0\r\n\r\nset expires 1 3000 1\r\ny\r\nset gone 0 0 1\r\nz\r\ndelete gone\r\n"+
				"ms stale 1 T500\r\ns\r\nmd stale I\r\nmg stale\r\nset n 0 0 2\r\n10\r\ndecr n 1\r\n",
				"STORED\nOK\nSTORED\nSTORED\nSTORED\nSTORED\nDELETED\nHD\nHD\nHD X W\nSTORED\n9")
			ask, begun := []string{"gets flushed flags empty expires gone stale n\r\n", "mg expires t f\r\n", "mg stale t f\r\n"}, time.Now()
			var stored []string
			for _, request := range ask {
				stored = append(stored, w.ask(t, request))
			}
			before, unique := identity(t, p), uniqueOf(t, w)
			for _, program := range []string{"", old, ""} {
				p.signal(t, syscall.SIGTERM)
				if code := p.awaitExit(t); code != 0 {
					t.Fatalf("exit code %d", code)
				}
				s.program = program
				p = s.start(t)
				if now := identity(t, p); now != before {
					t.Errorf("%q is\n%s\nand was\n%s", program, now, before)
				}
				w = connect(t, p)
				for i, request := range ask {
					if store == "memory" {
						break // which forgets
					}
					if now := w.ask(t, request); !same(stored[i], now, time.Since(begun)) {
						t.Errorf("%q: %q was answered with %q and is now with %q", program, request, stored[i], now)
					}
				}
				next := uniqueOf(t, w)
				if next <= unique {
					t.Errorf("%q: the unique %d came after %d", program, next, unique)
				}
				unique = next
			}
		})
	})
}

// identity is what does not change of a node that is alone.
func identity(t *testing.T, p *process) string {
	t.Helper()
	var all api.NodeList
	m := member{process: p}
	if err := m.page("/v1/nodes", &all); err != nil {
		t.Fatal(err)
	}
	n := all.Nodes[0]
	return fmt.Sprint(all.Cluster, all.Quorum, all.Buckets, all.AutoReplaceSeconds, all.Managers, n.ID, n.Zone, n.Weight, n.State, n.Replicas)
}

// uniqueOf is the cas unique of a new write.
func uniqueOf(t *testing.T, w *wire) (unique uint64) {
	t.Helper()
	answer := w.ask(t, "ms unique 1 c\r\nx\r\n")
	if _, err := fmt.Sscanf(answer, "HD c%d", &unique); err != nil {
		t.Fatalf("%q: %v", answer, err)
	}
	return unique
}

// The nodes of a cluster become new ones, one after the other, under load, and old ones again.
// In between, with nodes of both kinds, buckets are brought from one to the other. Each key is
// one register all the time, and nothing is lost. On the way forward nodes are stopped in
// good order: then nothing fails of what well-behaved clients ask, but for what the first
// release leaves in doubt. On the way back they are killed.
func TestRollingUpgrade(t *testing.T) {
	timed(t)
	onEveryRelease(t, neighbours, func(t *testing.T, old string) {
		c := &cluster{t: t}
		add := func() *member {
			m := &member{dir: filepath.Join(t.TempDir(), "data"), program: old}
			c.members = append(c.members, m)
			c.run(len(c.members)-1, c.members[0].peer)
			return m
		}
		for range 3 {
			add()
		}
		c.settled(3)
		c.fill(300)
		v := c.visit(true)
		c.judged(0, c.endpoints(), func() {
			c.restart(0, "", syscall.SIGTERM)
			out, err := c.unkai(c.members[0], "upgrade", "finish", "--yes")
			if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != 3 {
				t.Errorf("finished too early: %v: %s", err, out)
			}
			if thorough() {
				fourth := add()
				c.settled(4)
				c.does(c.members[0], "detach", fourth.peer, "--yes", "--wait")
				c.members = c.members[:3]
				c.equal()
			}
			c.restart(1, "", syscall.SIGTERM)
			c.restart(2, "", syscall.SIGTERM)
		})
		v.leave()
		t.Logf("of %d operations of well-behaved clients %d were left in doubt", v.asked.Load(), v.doubts.Load())
		if most := int64(eachVisited * 3 * len(c.members)); v.failed.Load() > 0 || v.doubts.Load() > most {
			missedDeadline(t, "%d failed; in doubt may be %d: one of each client when a node stops", v.failed.Load(), most)
		}
		c.wants(300)
		c.judged(0, c.endpoints(), func() {
			for i := range c.members {
				c.restart(i, old, syscall.SIGKILL)
			}
		})
		c.wants(300)
	})
}

// Once an upgrade is finished the earlier release leaves the node's directory alone, and a new
// node of that release is turned away by a message that says why.
func TestEarlierReleaseIsLeftBehind(t *testing.T) {
	t.Parallel()
	long(t)
	need(t, "curl", "curl")
	onEveryRelease(t, releases, func(t *testing.T, old string) {
		c := &cluster{t: t, members: []*member{{dir: filepath.Join(t.TempDir(), "data"), program: old}}}
		c.run(0, "")
		c.fill(10)
		m := c.members[0]
		m.signal(t, syscall.SIGTERM)
		m.awaitExit(t)
		m.program = ""
		c.run(0, "")
		terms := func(code string) { // they are kept in a way that the earlier release does not know
			t.Helper()
			out, err := exec.Command("curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", "-X", "PUT", "-d", "x", "-H", "Unkai-Terms: a=1", "http://"+m.http+"/v1/keys/k").CombinedOutput()
			if err != nil || string(out) != code {
				t.Errorf("terms are answered by %s, want %s: %v", out, code, err)
			}
		}
		if slices.ContainsFunc(withoutTerms, func(commit string) bool { return strings.Contains(old, commit) }) {
			terms("501")
		}
		c.does(m, "upgrade", "finish", "--yes")
		terms("204")
		late := serve{program: old, store: "disk", dir: filepath.Join(t.TempDir(), "data"), addr: freeAddr(t), http: freeAddr(t), options: []string{"--join", m.peer}}
		p := late.launch(t)
		m.says(t, "it runs an earlier release, and this cluster can no longer roll back")
		p.kill(t)
		m.signal(t, syscall.SIGTERM)
		m.awaitExit(t)
		late.dir = m.dir
		if said := refused(t, late); !strings.Contains(said, "written by a newer version") {
			t.Error(said)
		}
		c.run(0, "")
		c.wants(10)
	})
}

// What can be found by its terms in a release, this version finds, and that one finds what this one
// has changed.
func TestTermsOfEarlierRelease(t *testing.T) {
	long(t)
	t.Parallel()
	onEveryRelease(t, releases[2:], func(t *testing.T, old string) {
		c := &cluster{t: t, members: []*member{{dir: filepath.Join(t.TempDir(), "data"), program: old}}}
		c.run(0, "")
		m := c.members[0]
		c.does(m, "index", "add", "s:", "user", "--wait")
		put := func(key, value, terms string) {
			t.Helper()
			q, err := http.NewRequest(http.MethodPut, "http://"+m.http+"/v1/keys/"+key, strings.NewReader(value))
			if err != nil {
				t.Fatal(err)
			}
			if terms != "" {
				q.Header.Set("Unkai-Terms", terms)
			}
			r, err := http.DefaultClient.Do(q)
			if err != nil {
				t.Fatal(err)
			}
			_ = r.Body.Close()
			if r.StatusCode/100 != 2 {
				t.Fatalf("%s is not stored: %s", key, r.Status)
			}
		}
		found := func(want string, terms ...string) {
			t.Helper()
			got := strings.Fields(c.ask(m, append([]string{"find", "s:"}, terms...)...))
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("%q finds %q by %q, want %q", m.program, got, terms, want)
			}
		}
		put("s:1", `{"user":"ann"}`, "")
		put("s:2", `{"user":"joe"}`, "")
		put("s:3", "packed", "user=joe")
		for i, program := range []string{"", old, ""} {
			m.signal(t, syscall.SIGTERM)
			m.awaitExit(t)
			m.program = program
			c.run(0, "")
			mine := fmt.Sprint("s:4", i)
			put(mine, `{"user":"bob"}`, "")
			found("s:1", "user=ann")
			found("s:2 s:3", "user=joe")
			found(mine, "user=bob")
			put(mine, `{"user":"none"}`, "")
			found("", "user=bob")
		}
	})
}

// restart ends a node, starts it with another program, and waits until the next may follow.
func (c *cluster) restart(i int, program string, by syscall.Signal) {
	c.t.Helper()
	m := c.members[i]
	m.signal(c.t, by)
	if code := m.awaitExit(c.t); by == syscall.SIGTERM && code != 0 {
		c.t.Errorf("node %d ended with %d", i+1, code)
	}
	m.program = program
	c.run(i, "")
	eventually(c.t, "another node may be restarted", func() error {
		for _, m := range c.members {
			if s := c.serving(m); s.FaultTolerance == nil || !s.FaultTolerance.RestartSafe {
				return fmt.Errorf("%+v", s.FaultTolerance)
			}
		}
		return nil
	})
}
