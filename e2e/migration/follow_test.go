package migration

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// writeTemplates change keys of all five types. K is a key, whose prefix selects a type unless it was renamed. N is
// a number. Keys under t: have expired when a test compares the servers.
var writeTemplates = []string{
	"SET s:K N", "SET s:K \xffN PX 9000N", "INCR s:K", "APPEND s:K N", "DEL s:K h:K", "SET t:K N PX 1N",
	"HSET h:K fN N", "HDEL h:K fN", "HINCRBY h:K n N", "RPUSH l:K N", "LPOP l:K", "SADD e:K N mN", "SPOP e:K",
	"ZADD z:K N.5 mN", "ZPOPMIN z:K", "PEXPIRE h:K 9000N00", "PEXPIRE z:K 9000N00", "PERSIST h:K", "PERSIST s:K",
	"RENAME l:K s:K", "RENAME h:K e:K", "MOVE z:K 0", "MOVE s:K 2", "SELECT 0", "SELECT 2",
	"EVAL redis.call('INCR',KEYS[1]) 1 c:K",
}

func randomWrite(r *rand.Rand, keys int) []string {
	words := strings.Fields(writeTemplates[r.IntN(len(writeTemplates))])
	for i := 1; i < len(words); i++ {
		if !strings.HasPrefix(words[i], "redis.") {
			words[i] = strings.NewReplacer("K", strconv.Itoa(r.IntN(keys/5)), "N",
				strconv.Itoa(100+r.IntN(20))).Replace(words[i])
		}
	}
	return words
}

// application sends random writes until it is stopped. It connects again after a failure.
type application struct {
	batches atomic.Int64
	stop    func()
}

// startApplication first fills the server.
func startApplication(t *testing.T, s *source, keys int) *application {
	r := harness.NewRand(harness.Seed(t), 0)
	sendBatch := func(c *redistest.Client, size int) (isConnected bool) {
		requests := make([][]string, size)
		for i := range requests {
			requests[i] = randomWrite(r, keys)
		}
		return !strings.HasPrefix(c.Pipeline(requests...)[size-1], "!")
	}
	for c := redistest.Dial(t, s.addr); keys > 0 && len(parseStrings(c.Do("RANDOMKEY"))) == 0; {
		for range keys * 2 / 500 {
			sendBatch(c, 500)
		}
	}
	var isStopped atomic.Bool
	var running sync.WaitGroup
	a := &application{stop: func() { isStopped.Store(true); running.Wait() }}
	t.Cleanup(a.stop)
	running.Go(func() {
		for ; !isStopped.Load(); harness.Pause(time.Millisecond) {
			conn, err := net.Dial("tcp", s.addr)
			if err != nil {
				continue
			}
			for c := redistest.Wrap(conn); !isStopped.Load() && sendBatch(c, 10); harness.Pause(5 * time.Millisecond) {
				a.batches.Add(1)
			}
			_ = conn.Close()
		}
	})
	return a
}

func (a *application) awaitWrites(t *testing.T) {
	want := a.batches.Load() + 50
	harness.Eventually(t, "the application writes", func() error {
		if a.batches.Load() < want {
			return harness.ErrNotYet
		}
		return nil
	})
}

// awaitShortTTLs waits until the keys under t: are gone from both sides.
func awaitShortTTLs(t *testing.T, addrs ...string) {
	for _, addr := range addrs {
		c := redistest.Dial(t, addr)
		harness.Eventually(t, "the short TTLs end", func() error {
			if left := c.Send("SELECT 0; KEYS t:*; SELECT 2; KEYS t:*"); left[1] != "*[ ]" || left[3] != "*[ ]" {
				return harness.ErrNotYet
			}
			return nil
		})
	}
}

func TestFollowCopiesEveryWrite(t *testing.T) {
	const keys = 20_000
	for _, test := range []struct {
		name  string
		keys  int
		fault func(t *testing.T, from *source, to *target, f follower)
	}{
		{"killed connections", keys, func(t *testing.T, from *source, _ *target, f follower) {
			f.SendSignal(t, syscall.SIGSTOP) // It cannot receive the next changes
			from.Want("CLIENT KILL TYPE pubsub", ":1")
			from.Want("CLIENT KILL TYPE normal; EVAL for\ti,k\tin\tipairs(redis.call('KEYS','h:1*'))do\tredis.call('DEL',k)end 0", "$nil")
			f.SendSignal(t, syscall.SIGCONT)
		}},
		{"FLUSHDB", keys,
			func(_ *testing.T, from *source, _ *target, _ follower) { from.Want("SELECT 2; FLUSHDB", "+OK") }},
		{"FLUSHALL", keys / 10, func(_ *testing.T, from *source, _ *target, _ follower) { from.Want("FLUSHALL", "+OK") }},
		{"SWAPDB", keys / 10, func(_ *testing.T, from *source, _ *target, _ follower) { from.Want("SWAPDB 2 3", "+OK") }},
		{"restart of Unkai", keys / 10, func(t *testing.T, _ *source, to *target, f follower) {
			to.node.Kill(t)
			f.await(t, "waiting for Unkai")
			to.start(t)
		}},
		{"ten times the keys", 10 * keys, func(*testing.T, *source, *target, follower) {}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.keys > keys {
				harness.RequireFullTier(t)
			}
			forEachSource(t, func(t *testing.T, program string) {
				from, to := startSource(t, program), startTarget(t)
				app := startApplication(t, from, test.keys)
				f := startFollower(t, from.addr, to).await(t, "caught up")
				test.fault(t, from, to, f)
				app.awaitWrites(t)
				app.stop()
				stoppedAt := time.Now()
				f.cutOver(t, 0, "lag")
				pause := time.Since(stoppedAt)
				awaitShortTTLs(t, from.addr, to.addr)
				t.Logf("%d keys are equal after a pause of %v", expectEqual(t, from.addr, to.addr), pause)
				if pause -= harness.StallTime(stoppedAt, stoppedAt.Add(pause)); testenv.IsThorough() &&
					pause > 5*time.Second {
					t.Errorf("the cutover took %v", pause)
				}
			})
		})
	}
}

func TestProceduresMoveInAndBack(t *testing.T) {
	testenv.RequireProgram(t, "redis-cli", "redis-tools")
	forEachSource(t, func(t *testing.T, program string) {
		from, to, dir := startSource(t, program), startTarget(t), t.TempDir()
		from.Want("SET stock 100; SELECT 2; ZADD scores -inf low; SELECT 0", "+OK")
		moveIn := readRecipes(t, "MIGRATION.md", "### Move in", "10.0.0.9:6379", from.addr)
		runRecipe(t, to, dir, moveIn[0], 0, "Found nothing that prevents a switch")
		app := startApplication(t, from, 5000)
		f := follower{startRecipe(t, to, dir, "exec "+moveIn[1])}.await(t, "caught up")
		app.awaitWrites(t)
		app.stop()
		f.SendSignal(t, syscall.SIGINT)
		f.expectExit(t, 0, "The application can switch to Unkai")
		from.Want("CONFIG SET min-replicas-to-write 99; DECR stock", "-NOREPLICAS...")
		awaitShortTTLs(t, from.addr, to.addr)
		expectEqual(t, from.addr, to.addr)

		to.Want("DECR stock", ":99")
		runRecipe(t, to, dir, readRecipes(t, "MIGRATION.md", "### Move back", "10.0.0.9:6379", from.addr)[0], 1,
			"db0:keys=")
		from.Want("FLUSHALL", "+OK")
		runRecipe(t, to, dir, readRecipes(t, "MIGRATION.md", "### Move back", "10.0.0.9:6379", from.addr)[0], 0,
			"errors: 0")
		expectEqual(t, to.addr, from.addr)
	})
}

func TestCutoverFailsWhileClientsWrite(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	app := startApplication(t, from, 500)
	for _, address := range []string{from.addr, "redis://" + from.addr + "/2"} {
		f := startFollower(t, address, to, from.confirm(t)...).await(t, "caught up")
		f.cutOver(t, 1, "clients still write to the source")
	}
	// Writes to other databases do not concern this one.
	from.Want("SELECT 1; SET s:1 kept", "+OK")
	startFollower(t, "redis://"+from.addr+"/1", to).await(t, "caught up").cutOver(t, 0)
	to.Want("SELECT 1; GET s:1", `$"kept"`)

	app.stop()
	startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up").cutOver(t, 0)
	awaitShortTTLs(t, from.addr, to.addr)
	expectEqual(t, from.addr, to.addr)
}

func TestFollowAsksBeforeItDestroysKeys(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET same 1 cart old new 1", "+OK")
	to.Want("SET same 1; SET cart newer; SET other 1", "+OK")
	startFollower(t, from.addr, to).expectExit(t, 2, "overwrites 1 key of Unkai: cart", "only Unkai has: other",
		"--keep-extra PREFIX", "--yes")
	startFollower(t, from.addr, to, "--overwrite").expectExit(t, 2, "--yes")
	to.Want("MGET cart other new", `*[ $"newer" $"1" $nil ]`)

	f := startFollower(t, from.addr, to, from.confirm(t, "--keep-extra", "oth")...).await(t, "caught up")
	from.Want("FLUSHALL; SET cart last", "+OK")
	f.cutOver(t, 0, "left alone 1 key")
	to.Want("MGET cart other new same", `*[ $"last" $"1" $nil $nil ]`)

	startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up").cutOver(t, 0)
	expectEqual(t, from.addr, to.addr)
}

func TestFollowStopsWhenClientsWriteInUnkai(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	for _, test := range []struct{ inUnkai, read, want string }{
		{"SET k mine", "GET k", `$"mine"`},
		{"DEL k", "GET k", "$nil"},
		{"PEXPIREAT k 4000000000000", "PEXPIRETIME k", ":4000000000000"},
	} {
		// The follower must notice the write whether or not the source changes that key, also during a cutover.
		for _, inRedis := range []string{"PING", "SET k later", "FLUSHALL", "cutover"} {
			if inRedis == "FLUSHALL" && test.inUnkai == "DEL k" { // Both sides are then equal
				continue
			}
			from.Want("SET k copied", "+OK")
			f := startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up")
			f.SendSignal(t, syscall.SIGSTOP)
			to.Send(test.inUnkai)
			if inRedis == "cutover" {
				f.SendSignal(t, syscall.SIGTERM)
			} else {
				from.Send(inRedis)
			}
			f.SendSignal(t, syscall.SIGCONT)
			f.expectExit(t, 1, `a client has changed or deleted "k" in Unkai`)
			to.Want(test.read, test.want)
		}
	}
	f := startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up")
	to.Want("SET created 1", "+OK")
	from.Want("FLUSHALL", "+OK")
	f.cutOver(t, 1, `"created"`, "--keep-extra")
	to.Want("KEYS *", `*[ $"created" ]`)
}

func TestCutoverNamesWhatCannotBeCopied(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET grows 1 changes 1; XADD gone * a b", "$...")
	f := startFollower(t, from.addr, to).await(t, "caught up, but the cutover would fail")
	from.Want("SETRANGE grows 2000000 x; DEL changes gone; XADD changes * a b", "$...")
	f.cutOver(t, 1, `"grows" in database 0`, "--max-value", `"changes" in database 0`, "cannot copy 2 keys")
	to.Want("EXISTS grows changes", ":0")
}

func TestSecondSignalCancelsTheCutover(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	f := startFollower(t, from.addr, to).await(t, "caught up")
	from.process.Kill(t)
	harness.Eventually(t, "the follower exits", func() error {
		if f.HasExited() {
			return nil
		}
		_ = f.Signal(syscall.SIGINT) // It may just have exited
		return harness.ErrNotYet
	})
	f.expectExit(t, 130, "do not switch")
}

func TestFollowWithLoginsGatewayAndNamespaces(t *testing.T) {
	t.Parallel()
	from := startRedis(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	for _, settings := range []string{"app:tag: --hash-tags", "app:cart: --r 1 --w 1", "app:short: --max-ttl 1h"} {
		c.ChangeCluster(c.Members[0], append([]string{"namespace", "set", "--yes"}, strings.Fields(settings)...)...)
	}
	to := &target{addr: harness.FreeAddr(t)}
	gateway := c.StartGateway(c.Members[0].Peer, "--prefix", "app:", "--redis", to.addr)
	c.AwaitReady(gateway)
	to.node, to.Client = gateway.Process, redistest.Dial(t, to.addr)

	from.Want("ACL SETUSER mover on >s3cret ~* +@read +info +select +client|id +client|tracking +subscribe +ping &__redis__:invalidate", "+OK")
	long := strings.Repeat("long", 62) // It fits into a key only without the gateway's prefix
	from.Want("MSET tag:{a}1 1 tag:{a}2 2 cart:1 x cart:2 y short:1 1 "+long+" 1", "+OK")
	f := startFollower(t, "redis://mover:s3cret@"+from.addr, to).await(t, "caught up")
	if args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", f.Cmd.Process.Pid)); runtime.GOOS == "linux" &&
		(err != nil || strings.Contains(string(args), "s3cret")) {
		t.Errorf("other users see %q (error: %v)", args, err)
	}
	from.Want("INCR tag:{a}1; DEL tag:{a}2 cart:2; APPEND cart:1 z; INCR short:1; HSET tag:{a}h f 1", ":1")
	f.cutOver(t, 0, "--max-ttl")
	to.Want("MGET tag:{a}1 tag:{a}2 cart:1 cart:2 short:1 "+long, `*[ $"2" $nil $"xz" $nil $"2" $"1" ]`)

	to.Want("DEL "+long, ":1")
	harness.RunProgram(t, 0, harness.BinaryPath(t), "import", "redis", from.addr, "--yes", "--endpoint", to.node.Addr)
	to.Want("GET "+long, `$"1"`)

	from.Want("HSET cart:hash f 1", ":1")
	startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up").cutOver(t, 1, "always writable")
}
