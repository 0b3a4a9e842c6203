package cluster

import (
	"cmp"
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

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/base/child"
	"unkai/internal/test/procfs"
	"unkai/internal/test/testenv"
)

var largeClusterSize = flag.Int("crowd", 0, "number of nodes in TestLargeCluster; the full tier uses 112")

const (
	largeClusterZones   = 3
	maxConcurrentStarts = 16
	largeClusterKeys    = 1000
	// The test waits warmupDuration for startup activity to end, and then measures the idle cluster
	// for measureDuration.
	warmupDuration          = 15 * time.Second
	measureDuration         = 10 * time.Second
	largeClusterStepTimeout = 3 * time.Minute
	// maxIdleCPU is the share of a core that an idle node may use.
	maxIdleCPU = 0.007
)

// A large cluster forms, serves clients and becomes idle. Its nodes compete for the CPU, but none is
// reported as slow. The test then kills and restarts one node in sixteen, and logs how long
// each step takes.
func TestLargeCluster(t *testing.T) {
	size := cmp.Or(*largeClusterSize, testenv.ByTier(0, 112))
	if size == 0 {
		t.Skip("full tier only, or: go test ./e2e/cluster -run LargeCluster -crowd 64 -v")
	}
	if size > maxConcurrentStarts {
		t.Setenv("GOMAXPROCS", "1") // as unkai dev does
	}
	c := &largeCluster{Cluster: &harness.Cluster{T: t}}
	harness.BinaryPath(t) // Builds it before the measurement
	defer c.ExpectNoSlowWarning()
	startTime := time.Now()
	for i := range size {
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Peer: harness.FreeAddr(t)})
		c.startAsync(i)
		if i >= maxConcurrentStarts {
			c.Members[i-maxConcurrentStarts].AwaitLog(t, `"msg":"serving"`)
		}
	}
	c.pollUntil("all are attached", func() error { return c.checkAttached(size) })
	t.Logf("%d nodes: all attached after %.1f s", size, time.Since(startTime).Seconds())
	if time.Since(startTime) > largeClusterStepTimeout {
		t.Errorf("the nodes needed more than %v", largeClusterStepTimeout)
	}
	conn := harness.Connect(t, c.Members[1%size].Process)
	for i := range largeClusterKeys {
		conn.ExpectReply(t, fmt.Sprintf("set crowd%d 0 0 1\r\nv\r\n", i), "STORED")
	}
	harness.Pause(warmupDuration)
	before := c.measureUsage()
	harness.Pause(measureDuration)
	used := c.measureUsage().rateSince(before)
	t.Logf("idle, per node and second: %.2f ms of CPU, %.0f context switches, %.0f reads and writes, %.1f kB written",
		used.cpu*1e3, used.switches, used.syscalls, used.bytes/1e3)
	t.Logf("memory per node: %.1f MB on average, and at most %.1f MB", used.memory/1e6, used.maxMemory/1e6)
	if size < 16 {
		return
	}
	if used.cpu > maxIdleCPU {
		t.Error("the cluster has not become idle")
	}

	var dead []int // Of one zone, so that no bucket loses two replicas with the memory stores
	for i := 2; len(dead) < size/16; i += 5 * largeClusterZones {
		dead = append(dead, i)
	}
	ids := map[string]bool{}
	for _, i := range dead {
		var s api.Status
		if err := c.Members[i].GetJSON("/v1/status", &s); err != nil {
			t.Fatal(err)
		}
		ids[s.Node] = true
	}
	startTime = time.Now()
	for _, i := range dead {
		if err := c.Members[i].Cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.pollUntil("all other nodes detect the failures", func() error { return c.checkLiveness(ids, false) })
	t.Logf("%d killed: detected by all other nodes after %.1f s", len(dead), time.Since(startTime).Seconds())
	for i := range largeClusterKeys {
		conn.ExpectReply(t, fmt.Sprintf("mg crowd%d\r\n", i), "HD")
	}

	startTime = time.Now()
	for _, i := range dead {
		c.Members[i].AwaitExit(t)
		c.startAsync(i)
	}
	c.pollUntil("all other nodes detect the restarts", func() error { return c.checkLiveness(ids, true) })
	c.pollUntil("all are attached again", func() error { return c.checkAttached(size) })
	t.Logf("restarted: all attached after %.1f s", time.Since(startTime).Seconds())
	c.pollUntil("all replicas are equal", c.checkReplicasEqual)
	t.Logf("all replicas are equal after %.1f s", time.Since(startTime).Seconds())

	startTime = time.Now()
	c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Peer: harness.FreeAddr(t)})
	c.startAsync(size)
	c.pollUntil("one more is attached", func() error { return c.checkAttached(size + 1) })
	t.Logf("one new node: attached after %.1f s", time.Since(startTime).Seconds())
	c.AwaitNoJob(c.Members[0])
	startTime = time.Now()
	c.MustRunCLI(c.Members[0], "detach", c.Members[size].Peer, "--yes", "--wait")
	t.Logf("detached again after %.1f s", time.Since(startTime).Seconds())
}

type largeCluster struct{ *harness.Cluster }

// startAsync starts node i with the first four nodes as seeds, and does not wait for it to serve.
func (c *largeCluster) startAsync(i int) {
	m := c.Members[i]
	args := []string{"serve", "--data", m.Dir, "--store", "memory", "--peer", m.Peer, "--zone", fmt.Sprint("z", i%largeClusterZones)}
	addr, httpAddr := "", ""
	if m.Process != nil {
		addr, httpAddr = m.Addr, m.HTTPAddr
	} else {
		addr, httpAddr = harness.FreeAddr(c.T), harness.FreeAddr(c.T)
	}
	for _, o := range c.Members[:min(len(c.Members), 4)] {
		if o != m {
			args = append(args, "--join", o.Peer)
		}
	}
	child.WithBatchScheduling(func() { // as unkai dev does
		m.Process = harness.StartProcess(c.T, fmt.Sprint("node ", i+1), harness.BinaryPath(c.T), append(args, "--listen", addr, "--http", httpAddr)...)
	})
	m.Addr, m.HTTPAddr = addr, httpAddr
}

// pollUntil polls check until it returns nil. A slow check is polled less often.
func (c *largeCluster) pollUntil(what string, check func() error) {
	c.T.Helper()
	for until := time.Now().Add(largeClusterStepTimeout); ; {
		startTime := time.Now()
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(until) {
			c.T.Fatalf("waiting until %s: %v", what, err)
		}
		harness.Pause(max(500*time.Millisecond, 2*time.Since(startTime)))
	}
}

// checkAttached returns an error unless n nodes are attached and no bucket is migrating.
func (c *largeCluster) checkAttached(n int) error {
	var s api.Status // Unlike the list of nodes, it needs no request to every node
	if err := c.Members[0].GetJSON("/v1/status", &s); err != nil {
		return err
	}
	if s.Job != nil || len(s.Forecasts) > 0 {
		return fmt.Errorf("%d nodes wait for a job, and the running job is %+v", len(s.Forecasts), s.Job)
	}
	l, err := c.Members[0].ListNodes()
	if err != nil {
		return err
	}
	attached := 0
	for _, node := range l.Nodes {
		if node.State == "attached" && node.Replicas > 0 {
			attached++
		}
	}
	if attached != n || l.Migrating > 0 {
		return fmt.Errorf("%d of %d nodes are attached, %d buckets are migrating", attached, len(l.Nodes), l.Migrating)
	}
	return nil
}

// checkLiveness returns an error unless every running node reports the given liveness for ids.
func (c *largeCluster) checkLiveness(ids map[string]bool, alive bool) error {
	for i, m := range c.Members {
		if m.HasExited() {
			continue
		}
		var s api.Status
		if err := m.GetJSON("/v1/status", &s); err != nil {
			return err
		}
		for _, l := range s.Links {
			if ids[l.Node] && l.Up != alive {
				return fmt.Errorf("node %d reports %s as alive: %v", i+1, l.Node, l.Up)
			}
		}
	}
	return nil
}

// checkReplicasEqual runs a repair and returns an error if any bucket differed.
func (c *largeCluster) checkReplicasEqual() error {
	m := c.Members[0]
	resp, err := http.Post("http://"+m.HTTPAddr+"/v1/repair", "application/json", strings.NewReader("{}"))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var r api.RepairReport
	if err := json.NewDecoder(resp.Body).Decode(&r); err != nil {
		return err
	}
	for until := time.Now().Add(time.Minute); r.Running && time.Now().Before(until); harness.Pause(200 * time.Millisecond) {
		if err := m.GetJSON("/v1/repair?id="+r.ID, &r); err != nil {
			return err
		}
	}
	if r.Running || r.Equal != r.Buckets || r.Differed > 0 {
		return fmt.Errorf("the repair reports %+v", r)
	}
	return nil
}

// resourceUsage is the average resource usage per process.
type resourceUsage struct {
	at                             time.Time
	cpu, switches, syscalls, bytes float64
	memory, maxMemory              float64 // Anonymous RSS, which excludes the executable's pages
}

func (c *largeCluster) measureUsage() (u resourceUsage) {
	c.T.Helper()
	u.at = time.Now()
	n := float64(len(c.Members))
	for _, m := range c.Members {
		dir := fmt.Sprintf("/proc/%d/", m.Cmd.Process.Pid)
		read := func(file, name string) float64 {
			value, err := procfs.ReadField(m.Cmd.Process.Pid, file, name)
			if err != nil {
				c.T.Fatal(err)
			}
			return float64(value)
		}
		tasks, err := filepath.Glob(dir + "task/*")
		if err != nil || len(tasks) == 0 {
			c.T.Fatalf("%s has exited: %v", m.Name, err)
		}
		for _, task := range tasks {
			text, err := os.ReadFile(task + "/schedstat")
			if errors.Is(err, os.ErrNotExist) {
				continue
			}
			ran, _, _ := strings.Cut(string(text), " ")
			ns, err := strconv.ParseFloat(ran, 64)
			if err != nil {
				c.T.Fatal(err)
			}
			u.cpu += ns / 1e9 / n
			status := strings.TrimPrefix(task, dir) + "/status"
			u.switches += (read(status, "voluntary_ctxt_switches") + read(status, "nonvoluntary_ctxt_switches")) / n
		}
		u.syscalls += (read("io", "syscr") + read("io", "syscw")) / n
		u.bytes += read("io", "wchar") / n
		anonRSS := read("status", "RssAnon") * 1024
		u.memory += anonRSS / n
		u.maxMemory = max(u.maxMemory, anonRSS)
	}
	return u
}

// rateSince returns the usage per second since sample v.
func (u resourceUsage) rateSince(v resourceUsage) resourceUsage {
	s := u.at.Sub(v.at).Seconds()
	u.cpu, u.switches, u.syscalls, u.bytes = (u.cpu-v.cpu)/s, (u.switches-v.switches)/s, (u.syscalls-v.syscalls)/s, (u.bytes-v.bytes)/s
	return u
}
