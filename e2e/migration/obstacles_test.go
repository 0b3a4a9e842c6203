package migration

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

func TestCheckApprovesOnlyWhatItHasChecked(t *testing.T) {
	t.Parallel()
	forEachSource(t, func(t *testing.T, program string) {
		from, to := startSource(t, program), startTarget(t)
		check := "import redis --check " + from.addr
		from.Want("RPUSH queue job", ":1")
		// The commands of checks and followers are not the application's.
		startFollower(t, from.addr, to).await(t, "caught up").Kill(t)
		to.run(t, 0, check, "Found nothing")
		to.run(t, 0, check, "Found nothing")

		const pop = `return redis.call('zadd', KEYS[2], 1, redis.call('lpop', KEYS[1]))`
		from.Do("EVAL", pop, "2", "queue", "queue:reserved")
		to.run(t, 1, check, "cannot tell", "Job queues", "run the application's tests")
	})
}

func TestCheckFindsWhatPreventsFollowing(t *testing.T) {
	t.Parallel()
	to, replica, limited := startTarget(t), startRedis(t), startRedis(t)
	replica.replicate(t, startRedis(t))
	limited.Want("ACL SETUSER reader on >pw ~* +@read +info +select", "+OK")
	for address, phrase := range map[string]string{
		replica.addr: "it is a replica",
		startRedis(t, "--rename-command", "CLIENT", "").addr:    "client tracking",
		startRedis(t, "--rename-command", "SUBSCRIBE", "").addr: "client tracking",
		"redis://reader:pw@" + limited.addr:                     "+client|tracking",
	} {
		to.run(t, 1, "import redis --check "+address, phrase)
		to.run(t, 1, "import redis --follow "+address, phrase)
	}
	to.run(t, 2, "import memcached --follow "+harness.StartMemcached(t).Addr, "watch does not report incr")
}

// Redis 6.2 grants all channels to a new user.
func TestManualsPermissionsSuffice(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(harness.RepoPath("docs/reference/IMPORT.md"))
	if err != nil {
		t.Fatal(err)
	}
	rules := regexp.MustCompile("`([^`]*\\+(?:select|subscribe)[^`]*)`").FindAllStringSubmatch(string(text), 2)
	for _, channels := range []string{"allchannels", "resetchannels"} {
		from := startRedis(t, "--acl-pubsub-default", channels)
		from.Want("SET k v; ACL SETUSER mover on >pw "+rules[0][1]+" "+rules[1][1], "+OK")
		for range 2 {
			harness.RunProgram(t, 0, harness.BinaryPath(t), "import", "redis", "--check", "redis://mover:pw@"+from.addr)
		}
	}
}

// Ctrl-C reaches every command of the pipeline.
func TestCutoverOutlivesTheReaderOfItsOutput(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs the script command of util-linux")
	}
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	pipeline := "trap : INT; " + harness.BinaryPath(t) + " import redis --follow " + from.addr +
		" --endpoint " + to.node.Addr + " 2>&1 | tee /dev/null; exit ${PIPESTATUS[0]}"
	cmd := exec.Command(testenv.RequireProgram(t, "script", "bsdutils"), "-qec", pipeline, os.DevNull)
	cmd.Env = append(os.Environ(), "SHELL="+testenv.RequireProgram(t, "bash", "bash"))
	keyboard, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	f := follower{harness.StartCommand(t, "terminal", cmd)}.await(t, "caught up")
	if _, err := io.WriteString(keyboard, "\x03"); err != nil {
		t.Fatal(err)
	}
	f.expectExit(t, 0, "The application can switch")
}

func TestCutoverEndsAlthoughOtherDatabasesAreCleared(t *testing.T) {
	t.Parallel()
	for command, code := range map[string]int{"FLUSHDB": 0, "SWAPDB 5 6": 1} {
		from, to := startRedis(t, "--enable-debug-command", "yes"), startTarget(t)
		keys := testenv.ByTier("100", "17000") // A scan of the latter takes two rounds
		from.Want("DEBUG POPULATE "+keys+"; SELECT 5", "+OK")
		var isClearing atomic.Bool
		relay := startRelayOfRequests(t, from.addr, func(request []byte) {
			if isClearing.Load() && bytes.Contains(request, []byte("commandstats")) { // Once in each round
				from.Want(command, "+OK")
			}
		}, bytes.Clone)
		f := startFollower(t, "redis://"+relay+"/0", to).await(t, "caught up")
		isClearing.Store(true)
		if code != 0 { // Redis does not tell which databases were swapped
			f.await(t, "keeps starting again")
		}
		f.cutOver(t, code)
	}
}

// The keys that clients write after a flush must not pass for ones that it has spared.
func TestFlushOfTheFollowedDatabaseIsCopied(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET flushed 1 early 1 late 1", "+OK")
	var isFlushed atomic.Bool
	relay := startRelayOfRequests(t, from.addr, func(request []byte) {
		if bytes.Contains(request, []byte("SCAN")) && isFlushed.Swap(false) {
			harness.QueryOnce(t, from.addr, "SET", "late", "2")
		}
	}, bytes.Clone)
	f := startFollower(t, "redis://"+relay+"/0", to).await(t, "caught up")
	isFlushed.Store(true)
	from.Want("MULTI; FLUSHDB; SET early 2; EXEC", "*[ +OK +OK ]")
	f.cutOver(t, 0)
	to.Want("MGET flushed early late", `*[ $nil $"2" $"2" ]`)
}

func TestRefusedKeyIsNotReadAfterEachChange(t *testing.T) {
	t.Parallel()
	const changes = 12
	from, to := startRedis(t), startTarget(t)
	from.Do("EVAL", `for i = 1, 30000 do redis.call('ZADD', 'board', i, string.rep('m', 40) .. i) end`, "0")
	f := startFollower(t, from.addr, to).await(t, "caught up")
	for i := range changes {
		from.Want("ZINCRBY board 1 m; SET round "+strconv.Itoa(i), "+OK")
		awaitReply(t, to.addr, "GET round", `$"`+strconv.Itoa(i)+`"`)
	}
	_, stats, _ := strings.Cut(from.Do("INFO", "commandstats"), "cmdstat_zrange:calls=")
	calls, _, _ := strings.Cut(stats, ",")
	if reads, err := strconv.Atoi(calls); err != nil || reads > changes/2 {
		t.Errorf("the set was read %s times", calls)
	}
	f.SendSignal(t, syscall.SIGSTOP)
	from.Want("ZREMRANGEBYRANK board 1 -1", ":30000")
	f.SendSignal(t, syscall.SIGTERM)
	f.SendSignal(t, syscall.SIGCONT)
	f.expectExit(t, 0)
	expectEqual(t, from.addr, to.addr)
}

func TestWayBackFailsIfRedisEvicts(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "redis-cli", "redis-tools")
	from, small := startTarget(t), startRedis(t, "--maxmemory", "3mb", "--maxmemory-policy", "volatile-lru")
	for i := range 40 {
		from.Want("SET session:"+strconv.Itoa(i)+" "+strings.Repeat("s", 100_000)+" EX 9000", "+OK")
	}
	recipe := readRecipes(t, "MIGRATION.md", "### Move back", "10.0.0.9:6379", small.addr)[0]
	runRecipe(t, from, t.TempDir(), recipe, 1, "errors: 0", "evicted")
}

func TestWayBackCanOmitMemcachedKeys(t *testing.T) {
	t.Parallel()
	from := startTarget(t)
	from.Want("SET cart 1", "+OK")
	harness.Connect(t, from.node).MustRequest(t, "set php:a 4 0 1\r\n1\r\nset py:a 1 0 1\r\n1\r\n")
	from.run(t, 1, "export --format redis --exclude php:", `"py:a"`, "--exclude PREFIX")
	exported := from.run(t, 0, "export --format redis --exclude php: --exclude py:", "cart")
	if strings.Contains(exported, ":a") {
		t.Errorf("the export has excluded keys: %s", exported)
	}
}
