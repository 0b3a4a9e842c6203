package upgrade

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/core/rediskey"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// The Redis port of an upgraded node works while older nodes coordinate its keys. Release 0.3.0
// rejects forwarded Redis commands, and later releases run them.
func TestRedisBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, []string{release.LastLevel4[0], release.All[len(release.All)-1]}, func(t *testing.T, old string) {
		c, first := startSingleNode(t, old)
		addrs := []string{harness.FreeAddr(t), harness.FreeAddr(t)}
		for i, addr := range addrs {
			c.Flags = []string{"--redis", addr}
			c.GrowTo(2 + i)
		}
		const keys, increments = 12, 10
		c.AwaitReady(first)
		var clients sync.WaitGroup
		errs := make([]error, len(addrs))
		for n, addr := range addrs {
			client := redistest.Dial(t, addr)
			clients.Go(func() {
				for i := 0; i < keys*increments && errs[n] == nil; i++ {
					key := fmt.Sprint("k", i/increments)
					errs[n] = errors.Join(harness.SendRedisRequest(t, client, "INCR "+key, ":"), harness.SendRedisRequest(t, client, "EXPIRE "+key+" 9000", ":1"))
				}
			})
		}
		harness.MustSucceed(t, "an increment", func() error {
			clients.Wait()
			return errors.Join(errs...)
		})
		conn := harness.Connect(t, first.Process)
		for i := range keys {
			conn.ExpectServed(t, fmt.Sprintf("incr k%d 0\r\n", i), strconv.Itoa(2*increments))
		}
	})
}

// Release 0.4.0 would treat a collection as a string, so neither a client nor an import may create one.
func TestRedisCollectionsWaitForEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel6, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		addr := harness.FreeAddr(t)
		c.Flags = []string{"--redis", addr}
		c.GrowTo(2)
		c.Members[1].AwaitServing(t)
		client := redistest.Dial(t, addr)
		client.Want("ZADD z 1 a", "-UNSUPPORTED ERR lists, sets and sorted sets need...")
		line := fmt.Sprintf(`{"key":"l","value":"\u0001a","flags":%d}`, rediskey.ListFlags)
		for _, m := range c.Members {
			cmd := exec.Command(harness.BinaryPath(t), "import", "json", "-", "--endpoint", m.Addr)
			cmd.Stdin = strings.NewReader(line)
			if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "sorted sets") {
				t.Errorf("the import was not refused: %v\n%s", err, out)
			}
		}
		client.Want("EXISTS z l", ":0")

		c.Flags = nil
		c.SwitchBinary(0, "")
		c.AwaitStable(2)
		c.MustRunCLI(c.Members[1], "upgrade", "finish", "--yes")
		harness.RunUnkaiWithInput(t, line, "import", "json", "-", "--endpoint", c.Members[1].Addr)
		client = redistest.Dial(t, addr) // Without a quorum during the restart, the node may have closed its clients
		client.Want("RPUSH l b; LRANGE l 0 -1", `*[ $"a" $"b" ]`)
	})
}

// The earlier release rejects the offers of the Sentinel port.
func TestSentinelBesideEarlierRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel7, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		data, sentinel := harness.FreeAddr(t), harness.FreeAddr(t)
		c.Flags = []string{"--redis", data, "--sentinel", sentinel}
		c.GrowTo(2)
		harness.AwaitMasterAt(t, sentinel, data)
	})
}

// No process of 0.6.0 runs in a cluster that has groups, and its tools see ordinary keys.
func TestHashTagsExcludeLastRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel8, func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		enable := []string{"namespace", "set", "g:", "--hash-tags"}
		c.ExpectRejection(node, "release 0.6.0 does not support --hash-tags", enable...)
		c.SwitchBinary(0, "")
		c.AwaitReady(node)
		c.ExpectRejection(node, "release 0.6.0 does not support --hash-tags", enable...)

		// The gateway misses the end of the upgrade, and keeps its topology.
		gatewayAddr := harness.FreeAddr(t)
		args := []string{"gateway", "--join", node.Peer, "--listen", gatewayAddr, "--http", "off"}
		gateway := harness.StartProcess(t, "old gateway", old, slices.Concat(args, c.TimeoutFlags())...)
		gateway.Addr = gatewayAddr
		gateway.AwaitServing(t)
		harness.Connect(t, gateway).ExpectServed(t, "set k 0 0 1\r\nv\r\n", "STORED")
		gateway.SendSignal(t, syscall.SIGSTOP)
		c.SwitchBinary(0, "") // Ends the gateway's connections, which would block the upgrade
		c.AwaitReady(node)
		c.MustRunCLI(node, "upgrade", "finish", "--yes")
		c.MustRunCLI(node, enable...)
		c.MustRunCLI(node, "set", "g:{t}a", "member")
		gateway.SendSignal(t, syscall.SIGCONT)
		for _, request := range []string{"mg g:{t}a v\r\n", "set g:{t}a 0 0 1\r\nx\r\n"} {
			conn, err := harness.Dial(gateway)
			if err != nil { // It has stopped
				continue
			}
			if reply, err := conn.TryRequest(request); err == nil && !strings.HasPrefix(reply, "SERVER_ERROR") {
				t.Errorf("the old gateway replied to %q with %q", request, reply)
			}
		}
		harness.Connect(t, node.Process).ExpectReply(t, "mg g:{t}a s\r\n", "HD s6")

		dir := filepath.Join(t.TempDir(), "backup")
		c.MustRunCLI(node, "backup", dir, "--prefix", "g:")
		_, target := startSingleNode(t, old)
		c.MustRunCLI(target, "restore", dir, "--keys-only", "--endpoint", target.Addr)
		harness.Connect(t, target.Process).ExpectReply(t, "mg g:{t}a s\r\n", "HD s6")

		node.StopGracefully(t)
		if out, err := exec.Command(old, "export", "--data", node.Dir).CombinedOutput(); strings.Contains(string(out), "g: {t}") {
			t.Errorf("the old release exported a group: %v: %s", err, out)
		}
		node.Program = old
		c.LaunchNode(0, "")
		if node.AwaitExit(t) == 0 {
			t.Error("the old release opened the data directory")
		}
	})
}
