package redis

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"unkai/internal/base/account"
	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/compiled"
	"unkai/internal/telemetry/activity"
)

// wrappedScripts changes each script that an engine returns.
type wrappedScripts struct {
	Scripts
	wrap func(compiled.RunFunc) compiled.RunFunc
}

func (w wrappedScripts) Load(source []byte, memory *account.Consumer) (*compiled.Script, error) {
	script, err := w.Scripts.Load(source, memory)
	return w.wrapScript(script), err
}

func (w wrappedScripts) Lookup(sha string) *compiled.Script {
	return w.wrapScript(w.Scripts.Lookup(sha))
}

func (w wrappedScripts) wrapScript(script *compiled.Script) *compiled.Script {
	if script == nil {
		return nil
	}
	wrapped := *script
	wrapped.Run = w.wrap(script.Run)
	return &wrapped
}

// delayPing makes a script's PING take one second.
func delayPing(_ *frontend.Config, cfg *Config) {
	cfg.Scripts = wrappedScripts{cfg.Scripts, func(run compiled.RunFunc) compiled.RunFunc {
		return func(
			keys, args [][]byte, memory *account.Consumer, call func([][]byte) resp.Value,
		) (resp.Value, bool) {
			return run(keys, args, memory, func(command [][]byte) resp.Value {
				if string(command[0]) == "ping" {
					time.Sleep(time.Second)
				}
				return call(command)
			})
		}
	}}
}

// newIncrProcedure returns a transaction of n increments of the key k, each followed by a call to after.
func newIncrProcedure(n int, after func()) *procedure {
	cmd := &rediscmd.Command{Permission: access.Write, Run: func(k *rediscmd.Key, args [][]byte) resp.Value {
		defer after()
		return rediscmd.Lookup(args[0]).Run(k, args)
	}}
	t := &procedure{key: []byte("k"), isExec: true}
	for range n {
		t.calls = append(t.calls, call{cmd: cmd, args: [][]byte{[]byte("incr"), t.key}})
	}
	return t
}

func TestPatternStepsAreLimited(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("HELLO 2; HSET h "+strings.Repeat("a", 10_000)+" v", ":1")
	for i := range 20 {
		c.Want(fmt.Sprintf("SET %0240d v", i), "+OK")
	}
	class := "*[" + strings.Repeat("x", 500) + "]"
	for _, request := range []string{
		"HSCAN h 0 MATCH *" + strings.Repeat("a", 500) + "b",
		"HSCAN h 0 MATCH " + class,
		"SCAN 0 MATCH " + class,
		"KEYS " + class,
		"CONFIG GET" + strings.Repeat(" "+class, 500),
	} {
		c.Want(request, "-UNSUPPORTED ERR not applied: the pattern takes too many steps...")
	}
	c.Want("HSCAN h 0 MATCH *[a-zA-Z0-9]b*", `*[ $"0" ...`)
}

func TestDeadlineStopsScriptsAndTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, delayPing, func(_ *frontend.Config, cfg *Config) { cfg.Timeout = 2 * time.Second })
		c, want := s.pipe(), "-NOTAPPLIED ERR not applied: the script or transaction timed out..."
		c.Want("EVAL redis.call('incr','k')"+strings.Repeat(";pcall(redis.pcall,'ping')", 5)+" 1 k", want)
		c.Want("MULTI; INCR k; "+strings.Repeat("EVAL redis.call('ping') 0; ", 5)+"EXEC", want)
		s.server.queues.run(nil, []*procedure{newIncrProcedure(5, func() { time.Sleep(time.Second) })})
		c.Want("EXISTS k", ":0")
	})
}

func TestWaitingProceduresHoldNoCompiledScripts(t *testing.T) {
	var loaded []weak.Pointer[compiled.RunFunc]
	s := newTestServer(t, func(_ *frontend.Config, cfg *Config) {
		cfg.Scripts = wrappedScripts{cfg.Scripts, func(run compiled.RunFunc) compiled.RunFunc {
			loaded = append(loaded, weak.Make(&run))
			return func(
				keys, args [][]byte, memory *account.Consumer, call func([][]byte) resp.Value,
			) (resp.Value, bool) {
				return run(keys, args, memory, call)
			}
		}}
	})
	s.setIntercept(func(*kv.Op) *kv.Result {
		s.server.Scripts.Flush()
		runtime.GC()
		for i, p := range loaded {
			if p.Value() != nil {
				t.Errorf("script %d is still in memory", i)
			}
		}
		return nil
	})
	c, source := s.pipe(), "return(redis.call('incr','k'))"
	sha := strings.Trim(c.Do("SCRIPT", "LOAD", source), `$"`)
	c.Want("EVALSHA "+sha+" 1 k; MULTI; EVAL "+source+" 1 k; EXEC", "*[ :2 ]")
}

func TestRepliesAndSourcesCountAgainstBudget(t *testing.T) {
	s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.Memory = account.New(200_000) })
	c, want := s.dial(), "-"+string(noMemory.Bytes)
	c.Do("HELLO")
	var scripts []string
	for i := range 10 {
		request := []string{"HSET", "h"}
		for j := range 400 {
			request = append(request, fmt.Sprint(i, j), "")
		}
		c.Do(request...)
		sha := c.Do("SCRIPT", "LOAD", fmt.Sprintf("return redis.call('incr','k') --%030000d", i))
		scripts = append(scripts, "EVALSHA "+strings.Trim(sha, `$"`)+" 1 k; ")
	}
	for _, request := range []string{
		"MULTI; HGETALL h; EXEC",
		"HSCAN h 0",
		"EVAL return(('a'):rep(3e5)) 0",
		"COMMAND INFO" + strings.Repeat(" get", 500),
		"MULTI; " + strings.Join(scripts, "") + "EXEC",
	} {
		c.Want(request, want)
	}
	c.Want("MULTI; "+strings.Repeat(scripts[0], 10)+"EXEC", "*[ :1 :2 ...")
}

func TestScriptUsesDerivedKey(t *testing.T) {
	c := newTestServer(t).pipe()
	c.Want("SET k:1 5; EVAL redis.call('incr',KEYS[1]..':1') 1 k; GET k:1", `$"6"`)
	c.Want("EVAL redis.call('incr',KEYS[1]..':1');redis.call('get',KEYS[1]) 1 k", "-CROSSSLOT...")
}

// A rate limiter's window can end while its script waits.
func TestScriptDerivesKeyFromTime(t *testing.T) {
	var now atomic.Int64
	node := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.Now = now.Load })
	node.setIntercept(func(*kv.Op) *kv.Result {
		now.Store(8000)
		return nil
	})
	for i := range 2 {
		now.Store(7999)
		node.pipe().Want("EVAL return(redis.call('incr',KEYS[1]..redis.call('time')[1])) 1 k", fmt.Sprint(":", i+1))
		node.enablePrograms()
		node.server.queues.scripts.clock.last.Store(0) // The time goes back
	}
}

func TestSlowLogHasScriptsAndQueueWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log activity.SlowLog
		s := newTestServer(t, delayPing, func(_ *frontend.Config, cfg *Config) { cfg.SlowLog = &log })
		s.pipe().Want("INCR k; EVAL return(redis.call('ping')) 0", "+PONG")
		var slow sync.WaitGroup
		slow.Go(func() { s.pipe().Want("EVAL redis.call('get','k');return(redis.call('ping')) 1 k", "+PONG") })
		synctest.Wait()
		s.pipe().Want("INCR k", ":2")
		slow.Wait()
		got := map[string]int{}
		for _, op := range log.Recent() {
			got[fmt.Sprintf("%s/%s/%d/%d", op.Kind, op.Key, op.Duration, op.Queue)]++
		}
		if want := "map[get//1000/0:1 get/k/1000/0:1 set/k/1000/1000:1]"; fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}

func TestPanicFailsOnlyItsProcedure(t *testing.T) {
	s := newTestServer(t)
	s.wantPanics = 1
	broken := newIncrProcedure(1, func() { panic("bug") })
	s.server.queues.run(nil, []*procedure{newIncrProcedure(1, func() {}), broken, newIncrProcedure(1, func() {})})
	if broken.status != kv.Failed || broken.err == nil {
		t.Errorf("got the outcome %+v", broken.outcome)
	}
	s.pipe().Want("INCR k", ":3")
}
