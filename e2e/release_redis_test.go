package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"unkai/internal/core/rediskey"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// The Redis port of an upgraded node works while older nodes coordinate its keys. Release 0.3.0
// rejects forwarded Redis commands, and later releases run them.
func TestRedisBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	forEachRelease(t, []string{lastLevel4Release[0], releases[len(releases)-1]}, func(t *testing.T, old string) {
		c, first := startSingleNode(t, old)
		addrs := []string{freeAddr(t), freeAddr(t)}
		for i, addr := range addrs {
			c.flags = []string{"--redis", addr}
			c.growTo(2 + i)
		}
		const keys, increments = 12, 10
		c.awaitReady(first)
		var clients sync.WaitGroup
		errs := make([]error, len(addrs))
		for n, addr := range addrs {
			client := redistest.Dial(t, addr)
			clients.Go(func() {
				for i := 0; i < keys*increments && errs[n] == nil; i++ {
					key := fmt.Sprint("k", i/increments)
					errs[n] = errors.Join(sendRedisRequest(t, client, "INCR "+key, ":"), sendRedisRequest(t, client, "EXPIRE "+key+" 9000", ":1"))
				}
			})
		}
		mustSucceed(t, "an increment", func() error {
			clients.Wait()
			return errors.Join(errs...)
		})
		conn := connect(t, first.process)
		for i := range keys {
			conn.expectServed(t, fmt.Sprintf("incr k%d 0\r\n", i), strconv.Itoa(2*increments))
		}
	})
}

// Release 0.4.0 would treat a collection as a string, so neither a client nor an import may create one.
func TestRedisCollectionsWaitForEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	forEachRelease(t, lastLevel6Release, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		addr := freeAddr(t)
		c.flags = []string{"--redis", addr}
		c.growTo(2)
		c.members[1].awaitServing(t)
		client := redistest.Dial(t, addr)
		client.Want("ZADD z 1 a", "-UNSUPPORTED ERR lists, sets and sorted sets need...")
		line := fmt.Sprintf(`{"key":"l","value":"\u0001a","flags":%d}`, rediskey.ListFlags)
		for _, m := range c.members {
			cmd := exec.Command(binaryPath(t), "import", "json", "-", "--endpoint", m.addr)
			cmd.Stdin = strings.NewReader(line)
			if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "sorted sets") {
				t.Errorf("the import was not refused: %v\n%s", err, out)
			}
		}
		client.Want("EXISTS z l", ":0")

		c.flags = nil
		c.switchBinary(0, "")
		c.awaitStable(2)
		c.mustRunCLI(c.members[1], "upgrade", "finish", "--yes")
		runUnkaiWithInput(t, line, "import", "json", "-", "--endpoint", c.members[1].addr)
		client.Want("RPUSH l b; LRANGE l 0 -1", `*[ $"a" $"b" ]`)
	})
}

// The earlier release rejects the offers of the Sentinel port.
func TestSentinelBesideEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, lastLevel7Release, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		data, sentinel := freeAddr(t), freeAddr(t)
		c.flags = []string{"--redis", data, "--sentinel", sentinel}
		c.growTo(2)
		awaitMasterAt(t, sentinel, data)
	})
}

// No process of 0.6.0 runs in a cluster that has groups, and its tools see ordinary keys.
func TestHashTagsExcludeLastRelease(t *testing.T) {
	t.Parallel()
	forEachRelease(t, lastLevel8Release, func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		enable := []string{"namespace", "set", "g:", "--hash-tags"}
		c.expectRejection(node, "release 0.6.0 does not support --hash-tags", enable...)
		c.switchBinary(0, "")
		c.awaitReady(node)
		c.expectRejection(node, "release 0.6.0 does not support --hash-tags", enable...)

		// The gateway misses the end of the upgrade, and keeps its connection and its topology.
		gatewayAddr := freeAddr(t)
		gateway := startProcess(t, "old gateway", old, "gateway", "--join", node.peer, "--listen", gatewayAddr, "--http", "off")
		gateway.addr = gatewayAddr
		gateway.awaitServing(t)
		connect(t, gateway).expectServed(t, "set k 0 0 1\r\nv\r\n", "STORED")
		gateway.sendSignal(t, syscall.SIGSTOP)
		eventually(t, "the upgrade is finished", func() error {
			if out, err := c.runCLI(node, "upgrade", "finish", "--yes"); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
		c.mustRunCLI(node, enable...)
		c.mustRunCLI(node, "set", "g:{t}a", "member")
		gateway.sendSignal(t, syscall.SIGCONT)
		for _, request := range []string{"mg g:{t}a v\r\n", "set g:{t}a 0 0 1\r\nx\r\n"} {
			conn, err := dial(gateway)
			if err != nil { // It has stopped
				continue
			}
			if reply, err := conn.tryRequest(request); err == nil && !strings.HasPrefix(reply, "SERVER_ERROR") {
				t.Errorf("the old gateway replied to %q with %q", request, reply)
			}
		}
		connect(t, node.process).expectReply(t, "mg g:{t}a s\r\n", "HD s6")

		dir := filepath.Join(t.TempDir(), "backup")
		c.mustRunCLI(node, "backup", dir, "--prefix", "g:")
		_, target := startSingleNode(t, old)
		if out, err := exec.Command(old, "restore", dir, "--endpoint", target.addr, "--http", target.httpAddr).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		connect(t, target.process).expectReply(t, "mg g:{t}a s\r\n", "HD s6")

		node.stopGracefully(t)
		if out, err := exec.Command(old, "export", "--data", node.dir).CombinedOutput(); strings.Contains(string(out), "g: {t}") {
			t.Errorf("the old release exported a group: %v: %s", err, out)
		}
		node.program = old
		c.launchNode(0, "")
		if node.awaitExit(t) == 0 {
			t.Error("the old release opened the data directory")
		}
	})
}
