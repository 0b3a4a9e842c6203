package script

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/base/account"
	"unkai/internal/core/resp"
)

func TestRunsAreChargedUntilTheyEnd(t *testing.T) {
	for source, minimum := range map[string]int64{
		"redis.call('measure')":                                      1,
		withLongString + "redis.call('measure')":                     1e6,
		withLongString + "redis.call('measure') error()":             1e6,
		withLongString + "redis.call('measure') return s:rep(1e3)":   1e6,
		"coroutine.wrap(string.rep)('a', 1e6) redis.call('measure')": 1e6,
	} {
		a := account.New(0)
		memory := a.NewConsumer(account.Shared, nil)
		run, err := loadRun(NewEngine(), []byte(source), memory)
		if err != nil {
			t.Fatal(err)
		}
		var used int64
		run(nil, nil, memory, func([][]byte) resp.Value {
			used = a.Used()
			return resp.OK
		})
		if used < minimum || used > 2*(minimum+minReservation) || a.Used() != 0 {
			t.Errorf("%s: %d bytes were charged during the run, and %d after it", source, used, a.Used())
		}
	}
}

func TestLargeRunsTakeSpareMemoryOrTakeTurns(t *testing.T) {
	const (
		size = 64 << 20
		runs = 10
	)
	for _, test := range []struct {
		name       string
		used       int
		concurrent int32
	}{
		{"empty account", 0, runs},
		{"full account", size, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := account.New(size)
			a.Add(test.used)
			memory := a.NewConsumer(account.Shared, nil)
			e := NewEngine()
			large, err := loadRun(e, []byte(withLongString+"redis.call('hold') return #s:rep(8)"), memory)
			if err != nil {
				t.Fatal(err)
			}
			var admitted, succeeded atomic.Int32
			resume := make(chan struct{})
			hold := func([][]byte) resp.Value {
				admitted.Add(1)
				<-resume
				return resp.OK
			}
			for range runs {
				go func() {
					if _, ok := large(nil, nil, memory, hold); ok {
						succeeded.Add(1)
					}
				}()
			}
			synctest.Wait()
			if admitted.Load() != test.concurrent {
				t.Errorf("%s: %d large runs hold memory, want %d", test.name, admitted.Load(), test.concurrent)
			}
			small, err := loadRun(e, []byte("return #('a'):rep(2e5)"), memory)
			if err != nil {
				t.Fatal(err)
			}
			if reply, ok := small(nil, nil, memory, nil); !ok {
				t.Errorf("%s: a small script failed: %v", test.name, reply)
			}
			close(resume)
			synctest.Wait()
			if succeeded.Load() != runs || memory.Balance() != 0 {
				t.Errorf("%s: %d runs succeeded; %d bytes are charged", test.name, succeeded.Load(), memory.Balance())
			}
		})
	}
}
