package redis

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/compiled"
)

const makeLongString = "local s = ('a'):rep(1e6) "

func TestRunningScriptsCountAgainstAccount(t *testing.T) {
	a := account.New(0)
	charges := make(chan int64, 10)
	s := newTestServer(t, func(shared *frontend.Config, cfg *Config) {
		shared.Memory = a
		cfg.Scripts = wrappedScripts{cfg.Scripts, func(run compiled.RunFunc) compiled.RunFunc {
			return func(keys, args [][]byte, h *account.Consumer, call func([][]byte) resp.Value) (resp.Value, bool) {
				return run(keys, args, h, func(command [][]byte) resp.Value {
					charges <- a.Used()
					return call(command)
				})
			}
		}}
	})
	if got := s.pipe().Do("EVAL", makeLongString+"return redis.call('incr', 'k')", "0"); got != ":1" {
		t.Fatal(got)
	}
	for _, run := range []string{"the run that finds the key", "the run on the record"} {
		if used := <-charges; used < 1e6 {
			t.Errorf("%d bytes were charged during %s", used, run)
		}
	}
}

// Only one large script runs while the account is full, so that script must not wait for memory.
func TestScriptWaitsForMemoryBetweenRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64 << 20
		a := account.New(size)
		s := newTestServer(t, func(shared *frontend.Config, _ *Config) {
			shared.Memory = a
			shared.MaxBufferWait = time.Minute
		})
		waiting, other := s.pipe(), s.pipe()
		a.Add(size)
		debtor := a.NewConsumer(account.Client, nil) // It takes the clients' overdraft, so that the others must wait
		if !debtor.Acquire(1, time.Minute) {
			t.Fatal("failed to overdraw the account")
		}
		reply := make(chan string, 1)
		go func() {
			reply <- waiting.Do("EVAL", makeLongString+"redis.call('set', KEYS[1], s:sub(1, 1e5)) return 1", "1", "k")
		}()
		synctest.Wait()
		start := time.Now()
		if got := other.Do("EVAL", makeLongString+"return #s", "0"); got != ":1000000" || time.Since(start) > 0 {
			t.Errorf("another script returned %s after %v", got, time.Since(start))
		}
		if len(reply) > 0 {
			t.Fatalf("the script returned %s without waiting for the memory of its commands", <-reply)
		}
		debtor.Add(-1)
		a.Add(-size)
		if got := <-reply; got != ":1" {
			t.Errorf("the waiting script returned %s", got)
		}
		other.Want("STRLEN k", ":100000")
	})
}
