package redis

import (
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"

	"golang.org/x/crypto/bcrypt"
)

// moveScript moves ARGV[1] from its first key to its second.
const moveScript = "EVAL return({redis.call('decrby',KEYS[1],ARGV[1]),redis.call('incrby',KEYS[2],ARGV[1])}) 2 "

// enableHashTags needs the current feature level.
func (s *testServer) enableHashTags(prefixes ...string) *testServer {
	for _, prefix := range prefixes {
		s.setTopology(s.top.Load().UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{HashTags: new(true)}, 0))
		s.setTopology(s.top.Load().CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: s.view().Epoch}}))
	}
	return s
}

// inRoundsAndQueues runs a test with procedures in the coordinator's rounds, and in the port's queues.
func inRoundsAndQueues(t *testing.T, test func(t *testing.T, s *testServer), options ...func(*frontend.Config, *Config)) {
	t.Run("rounds", func(t *testing.T) { test(t, newTestServer(t, options...).enablePrograms()) })
	t.Run("queues", func(t *testing.T) {
		s := newTestServer(t, options...).enablePrograms()
		s.programs = nil
		test(t, s)
	})
}

func TestPipelineOnOneGroupIsOneOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t).enablePrograms().enableHashTags("")
		s.expectOps("SET {t}a 5; "+moveScript+"{t}a {t}b 2; EXPIRE {t}b 9; RENAME {t}b t; MGET {t}a {t}b t", `*[ $"3" $nil $"2" ]`, kv.Program)
		s.expectOps("MGET {t}a t", `*[ $"3" $"2" ]`, kv.Get)
		s.expectOps("EVAL redis.call('del',KEYS[1])redis.call('del',KEYS[2]) 2 {t}a t", "$nil", kv.Program)
	})
}

func TestOtherGroupsAreRefused(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		c := s.enableHashTags("a:", "b:", "@redis:1:").dial()
		for _, request := range []string{
			moveScript + "a:{1} a:{2} 1",
			moveScript + "a:{1} b:{1} 1",
			moveScript + "a:{1} c:{1} 1",
			moveScript + "c:{1}x c:{1}y 1",
			moveScript + "a:{}x a:{}y 1",
			"MSET a:{1} 1 a:{2} 1",
			"MSETNX a:{1} 1 b:{1} 1",
			"WATCH a:{1} a:{2}",
			"UNWATCH; MULTI; SET a:{1} 1; SELECT 1; SET a:{1} 1; EXEC",
		} {
			replies := c.Send(request)
			if got := replies[len(replies)-1]; !strings.HasPrefix(got, "-CROSSSLOT") || strings.Contains(got, "PREFIX") {
				t.Errorf("%s: got %s", request, got)
			}
		}
		s.dial().Want("DBSIZE", ":0")
	})
}

func TestEachMemberHasItsOwnTTL(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		c := s.enableHashTags("").pipe()
		c.Want("MULTI; SET {t}a 1 PX 100; RPUSH {t}b x; PEXPIRE {t}b 200; EXEC", "*[ +OK :1 :1 ]")
		s.now += 100
		c.Want("MULTI; EXISTS {t}a; PTTL {t}b; TYPE {t}b; EXEC", "*[ :0 :100 +list ]")
		c.Want("RENAME {t}b {t}a; PTTL {t}a", ":100")
		s.now += 100
		c.Want("MSETNX {t}a 1 {t}b 2", ":1")
	})
}

func TestWatchIgnoresOtherMembers(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		c, other := s.enableHashTags("").dial(), s.dial()
		c.Want("MSET {t}a 1 {t}b 1 {t}c 1", "+OK")
		for change, want := range map[string]string{
			"INCR {t}c":       "*[ +OK ]",
			"SET {t}c 1":      "*[ +OK ]",
			"INCR {t}b":       "*nil",
			"EXPIRE {t}b 999": "*nil",
			"SET {t}new 1":    "*nil",
		} {
			c.Want("WATCH {t}a {t}b; WATCH {t}new", "+OK")
			other.Send(change)
			c.Want("MULTI; SET {t}a 1; EXEC", want)
		}
	})
}

func TestFullGroupRejectsTheWholeRequest(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		c := s.enableHashTags("").dial()
		c.Want("SETRANGE {t}a 599999 x", ":600000")
		for _, request := range []string{
			"SET {t}b " + strings.Repeat("x", 600_000),
			"SETRANGE {t}b 599999 x",
			"MULTI; SET {t}c 1; SETRANGE {t}b 599999 x; EXEC",
			"EVAL redis.call('set','{t}c',1)return(redis.pcall('setrange','{t}b',599999,'x')) 0",
		} {
			c = s.dial()
			c.Want(request, "-UNSUPPORTED ERR not applied: the keys with this hash tag would exceed --max-value together")
			s.dial().Want("EXISTS {t}a {t}b {t}c", ":1")
		}
		s.dial().Want("RENAME {t}a {t}b; STRLEN {t}b", ":600000")
	})
}

func TestScriptReachesOnlyPermittedMembers(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		s.enableHashTags("").dial().Want("MSET app:{t} 1 secret:{t} 2", "+OK")
		hash, err := bcrypt.GenerateFromPassword([]byte("pw"), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		for name, grant := range map[string]access.Grant{
			"app":    {Permissions: access.Read | access.Write, Prefixes: [][]byte{[]byte("app:")}},
			"reader": {Permissions: access.Read},
		} {
			s.setTopology(s.top.Load().SetUser(topology.User{Name: name, PasswordHash: string(hash), Grant: grant}))
		}
		for _, request := range []string{
			"EVAL redis.call('incr',KEYS[1])return(redis.call('get','secret:{t}')) 1 app:{t}",
			"EVAL redis.call('incr',KEYS[1])return(redis.pcall('mget',KEYS[1],'secret:{t}')) 1 app:{t}",
			"EVAL redis.call('incr',KEYS[1])redis.call('del','secret:{t}') 1 app:{t}",
			"EVAL_RO return({redis.call('get',KEYS[1]),redis.call('get','secret:{t}')}) 1 app:{t}",
			"RENAME secret:{t} app:{t}",
			"MGET app:{t} secret:{t}",
			"MULTI; INCR app:{t}; DEL app:{t} secret:{t}; EXEC",
			"WATCH app:{t} secret:{t}",
		} {
			s.dial().Want("AUTH app pw; "+request, "-NOPERM...")
		}
		s.dial().Want("AUTH app pw; "+moveScript+"app:{t} app:{t}2 0", "*[ :1 :0 ]")
		reader := s.dial()
		reader.Want("AUTH reader pw; MSET app:{t} 5 secret:{t} 5", "-NOPERM...")
		reader.Want("EVAL_RO redis.call('get',KEYS[1])return(redis.call('del','secret:{t}')) 1 app:{t}", "-ERR Write commands...")
		reader.Want("MGET app:{t} secret:{t}", `*[ $"1" $"2" ]`)
	})
}

func TestGroupsBehindGatewayPrefix(t *testing.T) {
	inRoundsAndQueues(t, func(t *testing.T, s *testServer) {
		c := s.enableHashTags("shop:l").dial()
		c.Want("WATCH l{t}a; MULTI; "+moveScript+"l{t}a l{t}b 1; EXEC", "*[ *[ :-1 :1 ] ]")
		c.Want("GET l{t}b", `$"1"`)
		if got := c.Pipeline([]string{"INCR", "l{t}b"}, []string{"INCR", "shop:l {t}"}); got[0] != ":2" || got[1] != ":1" {
			t.Errorf("a key with the name of the group: got %q", got)
		}
	}, func(_ *frontend.Config, cfg *Config) { cfg.KeyPrefix = "shop:" })
}

// A script that ignores its replies may span groups. Its removals must not move to another member.
func TestNonAtomicScriptKeepsMembersApart(t *testing.T) {
	c := newTestServer(t, allowNonAtomic).enablePrograms().enableHashTags("").dial()
	c.Want("SADD {t}a 1 2; SADD {t}b 1 2; EVAL redis.call('srem','{t}a',1)redis.call('srem','{t}b',2)redis.call('del','other') 0", "$nil")
	c.Want("MULTI; SMEMBERS {t}a; SMEMBERS {t}b; EXEC", `*[ *[ $"2" ] *[ $"1" ] ]`)
}

// A new namespace takes its keys out of the enclosing groups. A port that has missed it must not look for them there.
func TestStalePortDoesNotMissKeysOfNestedNamespace(t *testing.T) {
	port := newTestServer(t).enablePrograms().enableHashTags("a:")
	port.programs = nil
	cluster := newTestServer(t).enablePrograms().enableHashTags("a:")
	port.setIntercept(cluster.apply)
	cluster.enableHashTags("b:").dial().Want("SET a:{t} outer", "+OK")
	port.dial().Want("MGET a:{t} a:n{t}", `*[ $"outer" $nil ]`)

	cluster.enableHashTags("a:n").dial().Want("SET a:n{t} nested", "+OK")
	port.dial().Want("MGET a:{t} a:n{t}", "-NOTAPPLIED...")
	port.dial().Want("GET a:{t}", `$"outer"`)
}

// The commit of a queue depends on the keys that it has read, even if it does not change them.
func TestQueueDoesNotCommitAcrossNewNamespace(t *testing.T) {
	s := newTestServer(t).enablePrograms().enableHashTags("a:")
	s.programs = nil
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if op.Kind == kv.Add {
			s.enableHashTags("a:n")
		}
		return nil
	})
	s.dial().Want("MULTI; EXISTS a:n{t}; SET a:{t} 1; EXEC", "-NOTAPPLIED...")
}
