package limits

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/internal/test/procfs"
	"unkai/internal/test/redistest"
)

// slowScript counts its runs in its key, and uses most of the instructions that a script may.
const slowScript = "local n = redis.call('incr', KEYS[1]) for i = 1, 150000 do local s = i % 7 end return n"

// startWithMemory starts a node with a memory limit, and returns it with the address of its Redis port.
func startWithMemory(t *testing.T, limit int) (*harness.Member, string) {
	group := cgroup.New(t, "memory")
	group.LimitMemory(limit)
	m, addr := &harness.Member{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()}, harness.FreeAddr(t)
	c := &harness.Cluster{T: t, Members: []*harness.Member{m}, Flags: []string{"--redis", addr, "--buckets", "16"}}
	c.StartNode(0, "")
	return m, addr
}

// storeValues stores n values of a size. It returns a pipeline that has the requests for each key, and then a write.
func storeValues(t *testing.T, addr string, n, size int, requests ...string) (pipeline [][]string) {
	client := redistest.Dial(t, addr)
	for i := range n {
		key := fmt.Sprint("large", i)
		client.Want("SET "+key+" "+strings.Repeat("x", size), "+OK")
		for _, request := range requests {
			pipeline = append(pipeline, strings.Fields(strings.ReplaceAll(request, "$k", key)))
		}
	}
	return append(pipeline, []string{"SET", "last", "1"})
}

func expectNoError(t *testing.T, replies []string) {
	t.Helper()
	failed := slices.DeleteFunc(replies, func(reply string) bool { return !strings.ContainsAny(reply[:1], "-!") })
	if len(failed) > 0 {
		t.Errorf("%d requests have failed, the first with %s", len(failed), failed[0])
	}
}

// The clients read nothing for a while. The node may close their connections, but must stay within its limit.
func TestStalledPipelinesStayWithinMemoryLimit(t *testing.T) {
	harness.RequireFullTier(t)
	const limit = 256 << 20
	m, addr := startWithMemory(t, limit)
	pipeline := redistest.Encode(storeValues(t, addr, 30, 900<<10, "GETEX $k EX 1000")...)
	for range 60 {
		if _, err := redistest.Dial(t, addr).Write(pipeline); err != nil {
			t.Fatal(err)
		}
	}
	harness.Pause(6 * time.Second)
	peak, err := procfs.ReadField(m.Cmd.Process.Pid, "status", "VmHWM")
	if err != nil || peak<<10 > limit*7/8 {
		t.Errorf("the node has used %d MiB: %v", peak>>10, err)
	}
	t.Logf("peak memory: %d MiB", peak>>10)
}

func TestPipelineWithLargeRepliesSucceeds(t *testing.T) {
	harness.RequireFullTier(t)
	m, addr := startWithMemory(t, 512<<20)
	const size = 200 << 10
	client := redistest.Dial(t, addr)
	expectNoError(t, client.Pipeline(storeValues(t, addr, 100, size, "GETEX $k EX 1000")...))
	expectNoError(t, client.Pipeline(storeValues(t, addr, 60, 2*size, "GET $k", "EXPIRE $k 1000")...))

	var request []byte
	for i := range 100 {
		request = fmt.Appendf(request, "mg large%d v T1000\r\n", i)
	}
	replies, err := harness.Connect(t, m.Process).RoundTrip(append(request, "set last 0 0 1\r\n1\r\n"...))
	failed := slices.IndexFunc(replies, func(r harness.Reply) bool { return strings.Contains(r.String(), "ERROR") })
	if err != nil || failed >= 0 {
		t.Errorf("the memcached request %d has failed: %v", failed, err)
	}
}

// startScripts pipelines n slow scripts on some keys with the prefix "a:". The channel gets their replies.
func startScripts(t *testing.T, addr string, n, keys int) <-chan []string {
	var pipeline [][]string
	for i := range n {
		pipeline = append(pipeline, []string{"EVAL", slowScript, "1", fmt.Sprint("a:", i%keys)})
	}
	client, done := redistest.Dial(t, addr), make(chan []string, 1)
	if reply := client.Do("EVAL", slowScript, "1", "trial"); reply[0] != ':' {
		t.Fatalf("the script has returned %s", reply)
	}
	go func() { done <- client.Pipeline(pipeline...) }()
	return done
}

// A reader of the pipeline's keys waits for a small part of it, and a listing of other keys for none.
func TestLongPipelineDelaysNoOtherClient(t *testing.T) {
	harness.RequireFullTier(t)
	const scripts = 126
	_, client := harness.StartNodeWithRedisClient(t, "--buckets", "16", harness.LongTimeoutFlag)
	replies := startScripts(t, client.RemoteAddr().String(), scripts, 2)
	count := "$nil"
	for count == "$nil" {
		count = client.Do("GET", "a:0")
	}
	count = client.Do("GET", "a:0") // It shows how far the pipeline had come when the previous reply was sent
	if n, err := strconv.Atoi(strings.Trim(count, `$"`)); err != nil || n > scripts/4 {
		t.Errorf("a reader has waited until the counter was %s", count)
	}
	listings := 0
	for ; len(replies) == 0; listings++ {
		client.Want("SCAN 0 MATCH b:* COUNT 1000", "*[ ...")
	}
	if listings < scripts/4 { // Listings that wait for holds complete about one for each
		t.Errorf("only %d listings have completed during the pipeline", listings)
	}
	t.Logf("a reader has waited until %s, and %d listings have completed", count, listings)
	expectNoError(t, <-replies)
}

// Two nodes stall in turn while clients wait for a pipeline. Only the writes that they coordinate may be in doubt.
func TestShortStallsBreakNoHold(t *testing.T) {
	harness.RequireFullTier(t)
	c, addr := &harness.Cluster{T: t}, harness.FreeAddr(t)
	c.Flags = []string{"--buckets", "16", "--redis", addr}
	c.GrowTo(1)
	c.Flags = []string{"--redis", harness.FreeAddr(t)}
	c.GrowTo(2)
	c.Flags = []string{"--redis", harness.FreeAddr(t)}
	c.GrowTo(3)
	for range 4 {
		c.AwaitReady(c.Members[0])
		replies := startScripts(t, addr, 81, 8)
		reader, done := redistest.Dial(t, addr), make(chan struct{})
		var reading sync.WaitGroup
		reading.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					expectIntactHold(t, reader.Send("GET a:0; GET a:1; GET a:2; GET a:3"))
				}
			}
		})
		for _, m := range c.Members[1:] {
			harness.Pause(100 * time.Millisecond)
			m.SendSignal(t, syscall.SIGSTOP)
			harness.Pause(600 * time.Millisecond)
			m.SendSignal(t, syscall.SIGCONT)
		}
		expectIntactHold(t, <-replies)
		close(done)
		reading.Wait()
	}
}

func expectIntactHold(t *testing.T, replies []string) {
	t.Helper()
	isUnrelated := func(reply string) bool { return !strings.Contains(reply, "pipeline") }
	expectNoError(t, slices.DeleteFunc(replies, isUnrelated))
}
