package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
)

var crowdOf = flag.Int("crowd", 0, "measure a cluster of so many processes")

const (
	crowdZones  = 3
	crowdAtOnce = 16 // nodes start
	crowdKeys   = 1000
	// crowdRests is after what time nothing is left of how the cluster began, and crowdIdles for
	// how long it is watched then.
	crowdRests = 15 * time.Second
	crowdIdles = 10 * time.Second
	// crowdPatience is how long each step may take.
	crowdPatience = 5 * time.Minute
)

// What a large cluster costs that nobody asks; and how it takes the death of one node in sixteen,
// in all zones, and their return. It prints how long each step took.
func TestCrowd(t *testing.T) {
	if *crowdOf == 0 {
		t.Skip("it measures: go test ./e2e -run Crowd -crowd 64 -v")
	}
	if *crowdOf > crowdAtOnce {
		t.Setenv("GOMAXPROCS", "1") // as unkai dev does
	}
	c := &throng{cluster: &cluster{t: t}}
	began := time.Now()
	for i := range *crowdOf {
		c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), peer: freeAddr(t)})
		c.begin(i)
		if i >= crowdAtOnce {
			c.members[i-crowdAtOnce].says(t, `"msg":"serving"`)
		}
	}
	c.await("all are attached", func() error { return c.attached(*crowdOf) })
	t.Logf("%d nodes: all attached after %.1f s", *crowdOf, time.Since(began).Seconds())
	pause(crowdRests)
	before := c.usage()
	pause(crowdIdles)
	used := c.usage().since(before)
	t.Logf("each: %.2f ms of a processor, %.0f context switches, %.0f reads and writes, %.1f kB written a second; %.1f MB (most: %.1f MB); all: %.2f processors",
		used.cpu*1e3, used.switches, used.calls, used.bytes/1e3, used.memory/1e6, used.most/1e6, used.cpu*float64(*crowdOf))
	if *crowdOf < 16 {
		return
	}

	w := connect(t, c.members[1].process)
	for i := range crowdKeys {
		w.want(t, fmt.Sprintf("set crowd%d 0 0 1\r\nv\r\n", i), "STORED")
	}
	var dead []int
	for i := 2; len(dead) < *crowdOf/16; i += 16 {
		dead = append(dead, i)
	}
	ids := map[string]bool{}
	for _, i := range dead {
		var s api.Status
		if err := c.members[i].page("/v1/status", &s); err != nil {
			t.Fatal(err)
		}
		ids[s.Node] = true
	}
	began = time.Now()
	for _, i := range dead {
		if err := c.members[i].command.Process.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.await("all others know who is dead", func() error { return c.sees(ids, false) })
	t.Logf("%d killed: all others know it after %.1f s", len(dead), time.Since(began).Seconds())
	served := 0
	for i := range crowdKeys {
		if answer, err := w.attempt(fmt.Sprintf("get crowd%d\r\n", i)); err == nil && strings.HasPrefix(answer, "VALUE") {
			served++
		}
	}
	t.Logf("%d of %d keys are served", served, crowdKeys)

	began = time.Now()
	for _, i := range dead {
		c.members[i].awaitExit(t)
		c.begin(i)
	}
	c.await("all others know who is back", func() error { return c.sees(ids, true) })
	c.await("all are attached again", func() error { return c.attached(*crowdOf) })
	t.Logf("started again: all attached after %.1f s", time.Since(began).Seconds())
	c.await("all replicas are equal", c.equal)
	t.Logf("all replicas are equal after %.1f s", time.Since(began).Seconds())

	began = time.Now()
	c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), peer: freeAddr(t)})
	c.begin(*crowdOf)
	c.await("one more is attached", func() error { return c.attached(*crowdOf + 1) })
	t.Logf("one more: attached after %.1f s", time.Since(began).Seconds())
	began = time.Now()
	c.does(c.members[0], "detach", c.members[*crowdOf].peer, "--yes", "--wait")
	t.Logf("detached again after %.1f s", time.Since(began).Seconds())
}

// throng is a cluster of many processes.
type throng struct{ *cluster }

// begin starts a node, which joins at the first few.
func (c *throng) begin(i int) {
	m := c.members[i]
	args := []string{"serve", "--data", m.dir, "--store", "memory", "--peer", m.peer, "--zone", fmt.Sprint("z", i%crowdZones)}
	addr, web := "", ""
	if m.process != nil {
		addr, web = m.addr, m.http
	} else {
		addr, web = freeAddr(c.t), freeAddr(c.t)
	}
	for _, o := range c.members[:min(len(c.members), 4)] {
		if o != m {
			args = append(args, "--join", o.peer)
		}
	}
	m.process = launch(c.t, fmt.Sprint("node ", i+1), built(c.t), append(args, "--listen", addr, "--http", web)...)
	m.addr, m.http = addr, web
}

// await looks now and then, and seldom where a look takes long.
func (c *throng) await(what string, look func() error) {
	c.t.Helper()
	for until := time.Now().Add(crowdPatience); ; {
		began := time.Now()
		err := look()
		if err == nil {
			return
		}
		if time.Now().After(until) {
			c.t.Fatalf("waiting until %s: %v", what, err)
		}
		pause(max(100*time.Millisecond, 2*time.Since(began)))
	}
}

// attached says why there are not so many nodes with their shares.
func (c *throng) attached(n int) error {
	l, err := c.members[0].layout()
	if err != nil {
		return err
	}
	attached := 0
	for _, node := range l.Nodes {
		if node.State == "attached" && node.Replicas > 0 {
			attached++
		}
	}
	if attached != n || l.Moving > 0 {
		return fmt.Errorf("%d of %d are attached, %d buckets move", attached, len(l.Nodes), l.Moving)
	}
	return nil
}

// sees says who takes one of these for dead, or for alive, that is not.
func (c *throng) sees(ids map[string]bool, alive bool) error {
	for i, m := range c.members {
		if m.gone() {
			continue
		}
		var s api.Status
		if err := m.page("/v1/status", &s); err != nil {
			return err
		}
		for _, l := range s.Links {
			if ids[l.Node] && l.Up != alive {
				return fmt.Errorf("node %d has it that %s is alive: %v", i+1, l.Node, l.Up)
			}
		}
	}
	return nil
}

// equal asks for a repair, and says what was not equal at once.
func (c *throng) equal() error {
	m := c.members[0]
	resp, err := http.Post("http://"+m.http+"/v1/repair", "application/json", strings.NewReader("{}"))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var r api.RepairRun
	if err := json.NewDecoder(resp.Body).Decode(&r); err != nil {
		return err
	}
	for until := time.Now().Add(time.Minute); r.Running && time.Now().Before(until); pause(200 * time.Millisecond) {
		if err := m.page("/v1/repair?id="+r.ID, &r); err != nil {
			return err
		}
	}
	if r.Running || r.Equal != r.Buckets || r.Differed > 0 {
		return fmt.Errorf("%d of %d buckets are equal, %d differed", r.Equal, r.Buckets, r.Differed)
	}
	return nil
}

// usage is what processes have used, on average.
type usage struct {
	at                          time.Time
	cpu, switches, calls, bytes float64
	memory, most                float64 // of its own, without the program's pages
}

func (c *throng) usage() (u usage) {
	c.t.Helper()
	u.at = time.Now()
	n := float64(len(c.members))
	for _, m := range c.members {
		dir := fmt.Sprintf("/proc/%d/", m.command.Process.Pid)
		tasks, err := filepath.Glob(dir + "task/*")
		if err != nil || len(tasks) == 0 {
			c.t.Fatalf("%s has ended: %v", m.name, err)
		}
		for _, task := range tasks {
			text, err := os.ReadFile(task + "/schedstat")
			if errors.Is(err, os.ErrNotExist) {
				continue
			}
			ran, _, _ := strings.Cut(string(text), " ")
			ns, err := strconv.ParseFloat(ran, 64)
			if err != nil {
				c.t.Fatal(err)
			}
			u.cpu += ns / 1e9 / n
			u.switches += (field(c.t, task+"/status", "voluntary_ctxt_switches") + field(c.t, task+"/status", "nonvoluntary_ctxt_switches")) / n
		}
		u.calls += (field(c.t, dir+"io", "syscr") + field(c.t, dir+"io", "syscw")) / n
		u.bytes += field(c.t, dir+"io", "wchar") / n
		own := field(c.t, dir+"status", "RssAnon") * 1024
		u.memory += own / n
		u.most = max(u.most, own)
	}
	return u
}

// since is what was used in a second since then.
func (u usage) since(v usage) usage {
	s := u.at.Sub(v.at).Seconds()
	u.cpu, u.switches, u.calls, u.bytes = (u.cpu-v.cpu)/s, (u.switches-v.switches)/s, (u.calls-v.calls)/s, (u.bytes-v.bytes)/s
	return u
}

// field is a number of a file in /proc.
func field(t testing.TB, path, name string) float64 {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			n, err := strconv.ParseFloat(strings.Fields(value)[0], 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("%s has no %s", path, name)
	return 0
}
