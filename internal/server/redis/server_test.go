package redis

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
	"unkai/internal/test/redistest"
)

func TestSeveralKeysAreRefused(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("MSET a 1 b 2", matchCrossSlot(notAtomic))
	c.Want("MULTI; SET a 1; SET b 2; EXEC", matchCrossSlot(notAtomic))
	c.Want("MULTI; MGET a b; EXEC", "-CROSSSLOT...")
	c.Want("EXISTS a b", ":0")

	c = newTestServer(t, allowNonAtomic).dial()
	c.Want("MSETNX a 1 b 2", "-CROSSSLOT...")
	c.Want("WATCH a; MULTI; SET b 1; EXEC", matchCrossSlot(secondKey))
	c.Want("WATCH a b", matchCrossSlot(secondKey))
	c.Want("MULTI; SET a 1; EXEC", "-EXECABORT...")
	c.Want("EVAL redis.call('set','a',1);pcall(redis.pcall,'set','b',1) 2 a b", matchCrossSlot(secondKey))
	c.Want("EVAL return(redis.call('mset','a',1,'b',1)) 1 a", matchCrossSlot(secondKey))
	c.Want("EXISTS a b", ":0")
}

func TestFailedScriptOrTransactionChangesNothing(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("EVAL redis.call('set','k',1);error('no') 1 k", "-ERR...")
	c.Want("EVAL redis.call('set','k',1);redis.call('flushall') 1 k", "-UNSUPPORTED ERR Unknown Redis command...")
	c.Want("EVAL_RO redis.call('set','k',1) 1 k", "-ERR Write commands are not allowed...")
	c.Want("MULTI; SET k 1; NONE k 1", "-UNSUPPORTED ERR unknown command 'NONE'")
	c.Want("EXEC", "-EXECABORT...")
	c.Want("MULTI; DBSIZE; SET k 1; EXEC", "-EXECABORT...")
	c.Want("MULTI; SETRANGE k 1000000 v; "+strings.Repeat("STRLEN k; ", 300)+"EXEC", "-UNSUPPORTED ERR not applied: the transaction has too many...")
	c.Want("EXISTS k", ":0")
}

// Libraries would treat an error inside an array as a miss.
func TestFailureOfOneKeyFailsTheRequest(t *testing.T) {
	s := newTestServer(t, allowNonAtomic)
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if string(op.Key) != "bad" {
			return nil
		}
		return &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
	})
	c := s.dial()
	for _, request := range []string{"GET bad", "TTL bad", "INCR bad", "EXISTS a bad", "DEL a bad", "MGET " + strings.Repeat("a ", 300) + "bad", "WATCH bad"} {
		c.Want(request, "-NOTAPPLIED ERR not applied: no quorum")
	}
	c.Want("MULTI; EXEC", "-EXECABORT...")
	for _, request := range []string{"MSET a 1 bad 1", "DEL a bad", "MULTI; INCR a; INCR bad; EXEC"} {
		c.Want(request, "-INDOUBT ERR in doubt: some of the keys may have changed: no quorum")
	}
}

func TestLargeValues(t *testing.T) {
	c := newTestServer(t).dial()
	a, b := strings.Repeat("a", 1<<20-1), strings.Repeat("b", 1<<20-1)
	c.Want("SET a "+a+"; SET b "+b+"; APPEND a 1; APPEND b 2; MGET a b", fmt.Sprintf("*[ $%q $%q ]", a+"1", b+"2"))
	c.Want("SET a "+a+"12", "-UNSUPPORTED ERR value exceeds --max-value")
	c.Want("APPEND a 1", "-UNSUPPORTED ERR value exceeds --max-value")
	c.Want("MULTI; DEL a; SET a "+a+b+"; EXEC", "-EXECABORT...")
	c.Want("GET b; GETDEL a", fmt.Sprintf("$%q", a+"1"))
}

func TestBufferBudget(t *testing.T) {
	s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.Memory = account.New(200_000) })
	c, want := s.dial(), "-"+string(noMemory.Bytes)
	c.Want("SET k "+strings.Repeat("v", 10_000), "+OK")
	c.Want("SET k "+strings.Repeat("v", 300_000), want)
	c.Want("DEL"+strings.Repeat(" k", 50_000), want)
	c.Want("SETRANGE k 900000 v", want)
	c.Want("MULTI; "+strings.Repeat("GET k; ", 30)+"DEL k; EXEC", want)
	c.Want("STRLEN k", ":10000")
	c.Want("MULTI"+strings.Repeat("; GET k", 1000), want) // Closing the connection releases it
}

func TestOtherProtocolsCloseTheConnection(t *testing.T) {
	s := newTestServer(t)
	for _, input := range []string{"POST / HTTP/1.1\r\n\r\n", "*1\r\n$1\r\nPING\r\n"} {
		c := s.dial()
		if _, err := io.WriteString(c, "PING\r\n"+input+"SET k v\r\n"); err != nil {
			t.Fatal(err)
		}
		if got := []string{c.Receive(), c.Receive(), c.Receive()}; got[0] != "+PONG" || !strings.HasPrefix(got[1], "-ERR Protocol error") || got[2] != "!EOF" {
			t.Errorf("%q: got %q", input, got)
		}
	}
	s.dial().Want("QUIT; SET k v", "!EOF")
	s.dial().Want("EXISTS k", ":0")
}

func TestPermissions(t *testing.T) {
	s := newTestServer(t, allowNonAtomic)
	s.dial().Want("MSET app:k 1 other 1", "+OK")
	setUser := func(name string, permissions access.Permission, prefixes ...[]byte) {
		hash, err := bcrypt.GenerateFromPassword([]byte("pw"), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		grant := access.Grant{Permissions: permissions, Prefixes: prefixes}
		s.setTopology(s.top.Load().SetUser(topology.User{Name: name, PasswordHash: string(hash), Grant: grant}))
	}
	setUser("ops", access.Read|access.Write|access.Monitor|access.Operate)
	setUser("app", access.Read|access.Write, []byte("app:"))
	setUser("default", access.Read)
	setUser("writer", access.Write)
	s.setTopology(s.top.Load().SetAuthRequired(true))
	check := func(login, want string, requests ...string) *redistest.Client {
		c := s.dial()
		for _, request := range requests {
			c.Want(login+"; "+request, want)
		}
		return c
	}
	check("AUTH app wrong", "-NOAUTH...", "GET other", "HELLO 3", "INFO", "EVAL return 0", "MULTI", "FLUSHDB", "AUTH "+strings.Repeat("x", 9000))
	check("AUTH ops pw; MULTI; RESET", "-NOAUTH...", "GET other")
	check("AUTH pw", "-NOPERM...", "DEL other", "GETEX other EX 1", "INCR other", "EVAL redis.call('del','other') 1 other", "MULTI; DEL other; EXEC", "SCRIPT FLUSH")
	check("AUTH writer:pw", "-NOPERM...", "SET other 2 GET", "GETDEL other", "INCR other", "WATCH other", "DBSIZE", "EVAL return 0")
	c := check("HELLO 2 AUTH app pw", "-NOPERM...",
		"GET other", "DEL app:k other", "EVAL redis.call('get','other') 0", "MULTI; DEL app:k; GET other; EXEC", "FLUSHALL", "SELECT 1; GET app:k")
	c.Want("SELECT 0; KEYS *", `*[ $"app:k" ]`)
	c.Want("DBSIZE", ":1")
	c.Want("EVAL return(redis.call('get',KEYS[1]..':k')) 1 app", `$"1"`)
	c.Want("EVAL return(redis.call('get','other')) 1 app:k", "-NOPERM...")

	c.Want("MULTI; DEL app:k", "+QUEUED")
	setUser("app", access.Read) // A new password ends the login
	c.Want("EXEC", "-NOAUTH...")
	c.Want("AUTH app pw; MGET app:k other", `*[ $"1" $"1" ]`)

	s.mu.Lock()
	defer s.mu.Unlock()
	want := []string{":flushdb:denied", "app:flush_all:denied", "app:" + api.NewListEvent(nil, false).Action + ":ok"}
	if !slices.Equal(s.events, want) {
		t.Errorf("got the audit events %q, want %q", s.events, want)
	}
}

func TestFlushObeysSettings(t *testing.T) {
	c := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.DisableFlushAll = true }).dial()
	c.Want("SET k v; FLUSHDB", "-UNSUPPORTED ERR the flush covers no cache, and --disable-flush-all...")
	c.Want("FLUSHALL; DBSIZE", ":1")

	for db, prefix := range []string{"cache:", "@redis:1:cache:"} {
		c = newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.FlushPrefix = []byte(prefix) }).dial()
		c.Want(fmt.Sprintf("SELECT %d; SET cache:k v; SET k v; FLUSHDB ASYNC; KEYS *", db), `*[ $"k" ]`)
		c.Want(fmt.Sprintf("SELECT %d; FLUSHDB", 1-db),
			"-UNSUPPORTED ERR the flush covers no cache, and this database...")
	}
}

func TestScanReturnsEachKeyOnce(t *testing.T) {
	c := newTestServer(t).dial()
	c.Want("SET key:other v; SELECT 3; SET unmatched v; HSET key:hash f v; SET key:"+strings.Repeat("long", 100)+" v", "+OK")
	for i := range 350 {
		c.Want(fmt.Sprintf("SET key:%d v", i), "+OK")
	}
	names := []string{"DEL"}
	for cursor := "0"; cursor != "0" || len(names) == 1; {
		words := strings.Fields(strings.NewReplacer(`$"`, "", `"`, "", "*[", "", "]", "").Replace(c.Do("SCAN", cursor, "MATCH", "key:*", "TYPE", "string", "COUNT", "1")))
		cursor, names = words[0], append(names, words[1:]...)
		if _, err := strconv.ParseUint(cursor, 10, 53); err != nil || len(words) == 1 && cursor == "0" {
			t.Fatalf("got the page %q", words)
		}
	}
	if got := c.Do(names...); got != ":351" || len(names) != 1+351 {
		t.Errorf("listed %d keys and deleted %s, want 351", len(names)-1, got)
	}
	c.Want("SELECT 0; GET @redis:3:unmatched", "-UNSUPPORTED ERR keys that start with @redis: are reserved...")
}

// No input may cause a panic or leak the buffer budget, which newTestServer checks.
func FuzzConnection(f *testing.F) {
	f.Add([]byte("WATCH a\nMULTI\nINCR a\nPING\nEVAL return(redis.call(unpack(ARGV))) 0 get a\nEXEC\nMULTI\nMSET a 1 b 2\nEXEC\n"))
	f.Add([]byte("HELLO 3 SETNAME x\nINFO\nCOMMAND\nCOMMAND INFO get\nCONFIG GET *\nCLIENT INFO\nSCAN 0 MATCH a*\nSCRIPT EXISTS a\nTIME\n"))
	f.Add(redistest.Encode([]string{"HSET", "h", "f", "v"}, []string{"MGET", "h", ""}, []string{"FLUSHDB"}))
	f.Fuzz(func(t *testing.T, input []byte) {
		c := newTestServer(t, allowNonAtomic).pipe()
		go func() { _, _ = io.Copy(io.Discard, c.Conn) }()
		_, _ = c.Write(input) // The server may close the connection
	})
}

func TestSelectTakesEffectOnlyIfTransactionRuns(t *testing.T) {
	c := newTestServer(t).pipe()
	c.Want("MULTI; SELECT 0; SET k 0; EXEC", "*[ +OK +OK ]")
	c.Want("MULTI; GET k; SELECT 1; GET k; EXEC; GET k", `$"0"`)
	c.Want("WATCH k; INCR k; MULTI; SELECT 1; EXEC; GET k", `$"1"`)
	c.Want("MULTI; SELECT 1; SET k other; EXEC; GET k", `$"other"`)
}

func TestReset(t *testing.T) {
	c := newTestServer(t).pipe()
	c.Want("SET k v; HELLO 3 AUTH default x SETNAME app; SELECT 1; WATCH k; MULTI; RESET", "+RESET")
	c.Want("CLIENT GETNAME", "$nil")
	c.Want("MULTI; GET k; EXEC", `*[ $"v" ]`)
}

func TestScriptsGetDistinctTimes(t *testing.T) {
	const record = "EVAL redis.call('hset','k',table.concat(redis.call('time')),1) 0; "
	newTestServer(t).dial().Want(strings.Repeat(record, 100)+"HLEN k", ":100")
}
