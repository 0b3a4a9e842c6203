package redis

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// Each program sends pipelines and transactions with its libraries' default settings. A write to a full
// namespace fails in each position. The other commands increment one new counter each.
func TestLibrariesRepeatNoSuccessfulWrite(t *testing.T) {
	harness.RequireFullTier(t)
	harness.UseGlobalNodeModules(t)
	c, addrs := startRedisCluster(t, "--redis-non-atomic")
	c.MustRunCLI(c.Members[0], "namespace", "set", "full:", "--max-bytes", "10KB", "--yes")
	check := func(t *testing.T, program string, args ...string) {
		client := redistest.Dial(t, addrs[0])
		client.Want("FLUSHALL", "+OK")
		out, err := exec.CommandContext(t.Context(), program, append(args, strings.Split(addrs[0], ":")...)...).CombinedOutput()
		counters := regexp.MustCompile(`count:[^"]+`).FindAllString(client.Do("KEYS", "count:*"), -1)
		if err != nil || len(counters) == 0 || !strings.Contains(string(out), "not applied") {
			t.Fatalf("%d counters, %v\n%s", len(counters), err, out)
		}
		for _, key := range counters {
			client.Want("GET "+key, `$"1"`)
		}
	}
	for name, command := range map[string][]string{
		"go":     {"go", "run", "-C", "testdata/go", "./pipelines"},
		"node":   {"node", "testdata/pipelines/send.js"},
		"php":    {"php", "testdata/pipelines/send.php"},
		"python": {"/usr/bin/python3", "testdata/pipelines/send.py"},
		"ruby":   {"ruby", "testdata/pipelines/send.rb"},
	} {
		t.Run(name, func(t *testing.T) { check(t, testenv.RequireProgram(t, command[0], name), command[1:]...) })
	}
	t.Run("current-python", func(t *testing.T) { check(t, requireCurrentPython(t), "testdata/pipelines/send.py") })
}

func TestRedisSeveralKeysWithConflicts(t *testing.T) {
	harness.RequireFullTier(t)
	_, addrs := startRedisCluster(t, "--redis-non-atomic")
	// renameDuring renames a hash while another client repeats a request.
	renameDuring := func(t *testing.T, request string, check func(*redistest.Client)) {
		client, other := redistest.Dial(t, addrs[0]), redistest.Dial(t, addrs[1])
		for range 50 {
			client.Want("DEL old new; HSET old n 0", ":1")
			var wg sync.WaitGroup
			wg.Go(func() {
				for i := range 10 {
					other.Want(fmt.Sprint(request, 1000+i), ":...")
				}
			})
			reply := client.Do("RENAME", "old", "new")
			if wg.Wait(); reply != "+OK" {
				t.Fatal(reply)
			}
			check(client)
		}
	}
	t.Run("session", func(t *testing.T) {
		renameDuring(t, "EXPIRE old ", func(client *redistest.Client) { client.Want("EXISTS old", ":0") })
	})
	t.Run("counter", func(t *testing.T) {
		renameDuring(t, "HINCRBY old n ", func(client *redistest.Client) {
			moved, err := strconv.Atoi(strings.TrimPrefix(client.Do("HINCRBY", "new", "n", "0"), ":"))
			if err != nil {
				t.Fatal(err)
			}
			client.Want(fmt.Sprint("HINCRBY old n ", moved), ":10045")
		})
	})
	t.Run("script", func(t *testing.T) {
		client := redistest.Dial(t, addrs[0])
		client.Want("MSET debit text credit 0; EVAL redis.call('incrby','debit',-5);redis.call('incrby','credit',5) 0", "-...")
		client.Want("GET credit", `$"0"`)
	})
}

func TestRedisTagSurvivesEviction(t *testing.T) {
	harness.RequireFullTier(t)
	c, addrs := startRedisCluster(t)
	c.MustRunCLI(c.Members[0], "namespace", "set", "cache:", "--max-bytes", "2MB", "--evict", "--yes")
	client := redistest.Dial(t, addrs[0])
	client.Want("SET cache:unused v; ZADD cache:tag 0 entry", ":1")
	for i := range 2000 {
		client.Want(fmt.Sprintf("SET cache:%d %04000d", i, i), "+OK")
	}
	client.Want("EXISTS cache:unused", ":0")
	client.Want("ZCARD cache:tag", ":1")
}
