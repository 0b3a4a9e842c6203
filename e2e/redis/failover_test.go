package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// requireCurrentPython returns a Python with newer libraries than Debian's, or skips the test.
func requireCurrentPython(t *testing.T) string {
	env := os.Getenv("UNKAI_PYTHON_ENV")
	if env == "" {
		t.Skip("UNKAI_PYTHON_ENV is not set; .ci/run full sets it if micromamba is installed")
	}
	return filepath.Join(env, "bin/python")
}

// The caches use databases in a cache namespace. Locks and limiters use other databases.
func TestLibrariesForRedisSurviveFailover(t *testing.T) {
	harness.RequireFullTier(t)
	t.Run("php", func(t *testing.T) {
		runThroughFailover(t, testenv.RequireProgram(t, "php", "php-cli"), "libraries.php", 1, 3)
	})
	t.Run("python", func(t *testing.T) { runThroughFailover(t, requireCurrentPython(t), "failover.py", 5) })
	t.Run("node", func(t *testing.T) {
		harness.UseGlobalNodeModules(t)
		runThroughFailover(t, testenv.RequireProgram(t, "node", "nodejs"), "libraries.js", 4)
	})
}

// runThroughFailover kills a node when the program prints "midway", and then closes its input.
func runThroughFailover(t *testing.T, program, file string, cacheDatabases ...int) {
	c, addrs := startRedisCluster(t)
	for _, db := range cacheDatabases {
		c.MustRunCLI(c.Members[0], "namespace", "set", fmt.Sprintf("@redis:%d:", db), "--max-bytes", "1GB", "--evict", "--yes")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.WaitTimeout)
	defer cancel()
	host, port, _ := strings.Cut(addrs[0], ":")
	cmd := exec.CommandContext(ctx, program, filepath.Join("testdata/libraries", file), host, port, "failover")
	cmd.Stderr = t.Output()
	input, inputErr := cmd.StdinPipe()
	pipe, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	output := bufio.NewReader(pipe)
	first, _ := output.ReadString('\n') // The whole output is checked below
	c.KillLastNode()
	inputErr = input.Close()
	rest, outputErr := io.ReadAll(output)
	if err := errors.Join(inputErr, outputErr, cmd.Wait()); err != nil || first+string(rest) != "midway\nok\n" {
		t.Errorf("%v\n%s%s", err, first, rest)
	}
}

// Debian has neither Spring Session nor a Laravel that keeps tags in sorted sets, so this test replays
// the commands of a login and of a tagged cache.
func TestLibrariesForRedisReplayed(t *testing.T) {
	harness.RequireFullTier(t)
	c, addrs := startRedisCluster(t, "--redis-non-atomic")
	client := redistest.Dial(t, addrs[0])
	replay := func(steps [][2]string) {
		for i := range 20 {
			keys := strings.NewReplacer("$old", fmt.Sprint("spring:session:sessions:a", i), "$new", fmt.Sprint("spring:session:sessions:b", i), "$tag", fmt.Sprintf("tag:%d:entries", i))
			for _, step := range steps {
				client.Want(keys.Replace(step[0]), step[1])
			}
		}
	}
	replay([][2]string{
		{"HMSET $old creationTime 1 maxInactiveInterval 1800 lastAccessedTime 1", "+OK"},
		{"PEXPIREAT $old 4000000000000", ":1"},
		{"ZADD $tag 4000000000 page -1 forever 5 stale", ":3"},
	})
	c.KillLastNode()
	replay([][2]string{
		{"EXISTS $old", ":1"},
		{"RENAME $old $new", "+OK"},
		{"HMSET $new lastAccessedTime 2 sessionAttr:user joe", "+OK"},
		{"HMGET $new creationTime sessionAttr:user", `*[ $"1" $"joe" ]`},
		{"PEXPIRETIME $new", ":4000000000000"},
		{"HGETALL $old", "*[ ]"},
		{"RENAME $old $new", "-ERR no such key"},
		{"ZREMRANGEBYSCORE $tag 0 100", ":1"},
		{"ZSCAN $tag 0 MATCH * COUNT 1000", `*[ $"0" *[ $"forever" $"-1" $"page" $"4000000000" ] ]`},
		{"DEL forever page $tag", ":1"},
	})
}

func TestStatusOfEveryNodeWarnsAboutLargeCollection(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c, addrs := startRedisCluster(t)
	c.AwaitReady(c.Members[0])
	redistest.Dial(t, addrs[0]).Want("HSET h f "+strings.Repeat("v", 900<<10), ":1")
	for _, m := range c.Members {
		c.AwaitCLIOutput(m, "87% of --max-value", "status")
	}
}
