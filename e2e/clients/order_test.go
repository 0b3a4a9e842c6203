package clients

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// A client that has read a pointer finds the record that another client has pipelined before it.
// UNKAI_POINTERS sets the number of pointers, and UNKAI_STORE the store. An fsync hides most missing records, so the
// default is the memory store.
func TestPipelinedWritesBecomeVisibleInOrder(t *testing.T) {
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache, redis").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "a library is missing (Debian: python3-pymemcache and python3-redis)")
	}
	pointers := harness.EnvInt("UNKAI_POINTERS", testenv.ByTier[int64](2_000, 10_000))
	c := &harness.Cluster{T: t}
	addrs := map[string][]string{} // By library: those of the nodes, and then of the gateway
	start := func(launch func(flags []string) *harness.Member) {
		redisAddr := harness.FreeAddr(t)
		m := launch([]string{"--redis", redisAddr})
		addrs["pymemcache"] = append(addrs["pymemcache"], m.Addr)
		addrs["redis"] = append(addrs["redis"], redisAddr)
	}
	addNode := func(flags []string) *harness.Member {
		store := cmp.Or(os.Getenv("UNKAI_STORE"), "memory")
		c.Flags = append([]string{"--buckets", "16", "--store", store}, flags...)
		c.GrowTo(len(c.Members) + 1)
		return c.Members[len(c.Members)-1]
	}
	check := func(name string, writer, reader int) {
		for _, library := range []string{"pymemcache", "redis"} {
			t.Run(name+"/"+library, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 4*harness.WaitTimeout)
				defer cancel()
				args := []string{"testdata/order.py", library, addrs[library][writer], addrs[library][reader],
					fmt.Sprint(pointers)}
				out, err := exec.CommandContext(ctx, python, args...).CombinedOutput()
				t.Logf("%s", out)
				if err != nil || !strings.HasSuffix(string(out), "ok\n") {
					t.Errorf("the client has failed: %v", err)
				}
			})
		}
	}
	start(addNode)
	check("one node", 0, 0)
	start(addNode)
	start(addNode)
	c.AwaitReady(c.Members[0])
	check("three nodes", 0, 1)
	start(func(flags []string) *harness.Member { return c.StartGateway(c.Members[0].Peer, flags...) })
	check("gateway", 3, 3)
}

// A client that pipelines writes and then reads no reply does not delay other clients' reads of those keys.
func TestStalledPipelineDelaysNoReader(t *testing.T) {
	c := &harness.Cluster{T: t, UseDefaultTimeout: true, Flags: []string{"--buckets", "16"}}
	c.GrowTo(1)
	const size = 1 << 19
	reader := harness.Connect(t, c.Members[0].Process)
	reader.ExpectReply(t, fmt.Sprintf("set large 0 0 %d\r\n%s\r\n", size, strings.Repeat("x", size)), "STORED")
	stalled, err := net.Dial("tcp", c.Members[0].Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	reads := strings.Repeat("get large\r\n", 100)
	if _, err := io.WriteString(stalled, "set a 0 0 1\r\n1\r\n"+reads+"set b 0 0 1\r\n1\r\n"); err != nil {
		t.Fatal(err)
	}
	// A read that waited for the stalled client would end in an error.
	harness.Eventually(t, "the first write is visible", func() error {
		switch reply := reader.MustRequest(t, "mg a\r\n"); reply {
		case "HD":
			return nil
		case "EN":
		default:
			t.Fatalf("got the reply %q", reply)
		}
		return harness.ErrNotYet
	})
}
