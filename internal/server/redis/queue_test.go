package redis

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

func TestWaitingProceduresShareOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		s.setIntercept(func(*kv.Op) *kv.Result {
			time.Sleep(time.Second)
			return nil
		})
		var clients sync.WaitGroup
		for i := range 20 {
			clients.Go(func() { s.pipe().Want("INCR k", fmt.Sprint(":", i+1)) })
			synctest.Wait()
		}
		if clients.Wait(); s.batches.Load() != 2 {
			t.Errorf("got %d batches, want a read and a write", s.batches.Load())
		}
	})
}

// A read that began before a request arrived may have missed an acknowledged write.
func TestEarlierReadDoesNotAnswerProcedure(t *testing.T) {
	for _, first := range []string{"GETDEL k", "INCR k; GETDEL k"} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t)
			s.setIntercept(func(op *kv.Op) *kv.Result {
				defer time.Sleep(time.Second)
				return s.apply(op)
			})
			var earlier sync.WaitGroup
			earlier.Go(func() { s.pipe().Want(first, "...") })
			synctest.Wait()
			s.apply(&kv.Op{Kind: kv.Set, Key: []byte("k"), Flags: rediskey.HashFlags, Value: []byte("\x01f\x01v")})
			s.pipe().Want("MULTI; EXISTS k; EXEC", "*[ :1 ]")
			earlier.Wait()
		})
	}
}

// A touch keeps the CAS unique, but the procedure must still run again.
func TestCommitNoticesTouch(t *testing.T) {
	for _, write := range []string{"INCR k", "DEL k"} {
		s := newTestServer(t)
		c := s.pipe()
		c.Want("SET k 1 EX 5", "+OK")
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if op.Compare {
				s.apply(&kv.Op{Kind: kv.Touch, Key: op.Key, Expiry: s.now + 9000})
			}
			return nil
		})
		c.Want("MULTI; TTL k; "+write+"; EXEC", "*[ :9 ...")
	}
}

func TestExpireKeepsCASUnique(t *testing.T) {
	s := newTestServer(t)
	before := s.apply(&kv.Op{Kind: kv.Set, Key: []byte("k")}).Item.CAS
	s.pipe().Want("EXPIRE k 5; GETEX k EX 9; TTL k", ":9")
	if after := s.apply(&kv.Op{Key: []byte("k")}).Item.CAS; after != before {
		t.Errorf("the CAS unique went from %d to %d", before, after)
	}
}

func TestWriteInDoubtIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if op.Kind == kv.Get {
				return nil
			}
			s.apply(op)
			return &kv.Result{Status: kv.InDoubt, Err: errors.New("no quorum")}
		})
		c := s.pipe()
		got := c.Pipeline([]string{"GET", "k"}, []string{"INCR", "k"}, []string{"GET", "k"})
		if want := []string{"$nil", "-INDOUBT ERR in doubt: no quorum", "-NOTAPPLIED ERR not applied: no quorum"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		c.Want("GET k", `$"1"`)
		if stats := frontendtest.ReadStats(s.front); stats.InDoubt != 1 || stats.Failures != 2 {
			t.Errorf("wrong counters: %+v", stats)
		}
	})
}

func TestEndlessConflictsTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, func(_ *frontend.Config, cfg *Config) { cfg.Timeout = time.Second })
		s.setIntercept(func(op *kv.Op) *kv.Result {
			time.Sleep(10 * time.Millisecond)
			s.apply(&kv.Op{Kind: kv.Set, Key: op.Key, Value: []byte("0")})
			return nil
		})
		s.pipe().Want("INCR k", "-NOTAPPLIED ERR not applied: timed out...")
	})
}

func TestModifiedItemKeepsFlagsAndIndexTerms(t *testing.T) {
	s := newTestServer(t)
	c, header := s.pipe(), string(terms.AppendExplicit(nil, []byte("user=joe")))
	s.apply(&kv.Op{Kind: kv.Set, Key: []byte("k"), Value: []byte(header + "1"), Flags: 7, Kept: true})
	check := func(value string, flags uint32) {
		if it := s.apply(&kv.Op{Key: []byte("k"), Kept: true}).Item; string(it.Value) != value || it.Flags != flags {
			t.Errorf("got %q with flags %d, want %q with %d", it.Value, it.Flags, value, flags)
		}
	}
	c.Want("INCR k", ":2")
	check(header+"2", 7)
	c.Want("GETSET k v", `$"2"`)
	check("v", 0)
}

// Admission control may skip the read of a client that has gone. A commit can include other clients' procedures.
func TestOnlyReadOfProcedureNamesItsSender(t *testing.T) {
	s := newTestServer(t)
	s.pipe().Do("INCR", "k")
	if all, named := s.batches.Load(), s.batchesWithSender.Load(); all != 2 || named != 1 {
		t.Errorf("%d of %d batches have a sender, want 1 of 2", named, all)
	}
}

func TestSharedReadNamesNoSender(t *testing.T) {
	s := newTestServer(t)
	procedures := []*procedure{newIncrProcedure(1, func() {}), newIncrProcedure(1, func() {})}
	for _, procedure := range procedures {
		procedure.done = new(sync.WaitGroup)
		procedure.done.Add(1)
	}
	q := s.server.queues.enqueue(procedures)[0]
	s.server.queues.runCycle(new(frontend.Conn), q)
	s.server.queues.runUntilIdle(q)
	if all, named := s.batches.Load(), s.batchesWithSender.Load(); all == 0 || named > 0 {
		t.Errorf("%d of %d batches have a sender, want none", named, all)
	}
}
