package redis

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/compiled"
)

func TestCacheNamespacesAllowSeveralKeys(t *testing.T) {
	s := newTestServer(t)
	cache := topology.NamespaceSettings{Evict: true, MaxBytes: 1 << 30}
	top := *s.top.Load()
	top.Namespaces = []topology.Namespace{{Prefix: []byte("@redis:1:"), R: 2, W: 2, NamespaceSettings: cache}, {Prefix: []byte("c:"), R: 2, W: 2, NamespaceSettings: cache}}
	s.setTopology(top, nil)
	c := s.pipe()
	c.Want("MSET c:a 1 c:b 2; MULTI; INCR c:a; SELECT 1; INCR b; EXEC", "*[ :2 +OK :1 ]")
	c.Want("RENAME b a; GET a", `$"1"`)
	for _, request := range []string{"MSET c:a 0 k 0", "MULTI; DEL c:a; GET k; EXEC", "RENAME c:a k", "RENAMENX k c:a", "MSETNX c:x 0 c:y 0", "RPOPLPUSH c:a c:b"} {
		c.Want("SELECT 0; "+request, "-CROSSSLOT...")
	}
	c.Want("MGET c:a k", `*[ $"2" $nil ]`)
}

func TestFailedRenameLeavesAtLeastOneKey(t *testing.T) {
	for _, test := range []struct {
		failing kv.Kind
		status  kv.Status
		reply   string
		keys    string
	}{
		{kv.Get, kv.Failed, "-NOTAPPLIED...", `*[ $"v" $nil ]`},
		{kv.Set, kv.Failed, "-NOTAPPLIED...", `*[ $"v" $nil ]`},
		{kv.Set, kv.InDoubt, "-INDOUBT...", `*[ $"v" $nil ]`},
		{kv.Delete, kv.Failed, "-INDOUBT...", `*[ $"v" $"v" ]`},
	} {
		s := newTestServer(t, allowNonAtomic)
		c := s.pipe()
		c.Want("SET old v", "+OK")
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if op.Kind != test.failing {
				return nil
			}
			return &kv.Result{Status: test.status, Err: errors.New("no quorum")}
		})
		c.Want("RENAME old new", test.reply)
		s.intercept.Store(nil)
		c.Want("MGET old new", test.keys)
	}
}

func TestRenameWithConcurrentChange(t *testing.T) {
	appendTo := func(key string) kv.Op { return kv.Op{Kind: kv.Append, Key: []byte(key), Value: []byte("+")} }
	touch := kv.Op{Kind: kv.Touch, Key: []byte("old"), Expiry: 4e12}
	for _, test := range []struct {
		changes []kv.Op
		times   int
		request string
		reply   string
		check   string
		want    string
	}{
		{[]kv.Op{appendTo("old")}, 2, "RENAME", "+OK", "MGET old new", `*[ $nil $"v++" ]`},
		{[]kv.Op{appendTo("old")}, 2, "RENAMENX", ":1", "MGET old new", `*[ $nil $"v++" ]`},
		{[]kv.Op{touch}, 1000, "RENAME", "+OK", "MULTI; EXISTS old; PEXPIRETIME new; EXEC", "*[ :0 :4000000000000 ]"},
		{[]kv.Op{appendTo("old")}, 1000, "RENAME", "-INDOUBT...", "EXISTS old", ":1"},
		{[]kv.Op{appendTo("old"), appendTo("new"), appendTo("new")}, 1, "RENAME", "-INDOUBT...", "MGET old new", `*[ $"v+" $"v++" ]`},
		{[]kv.Op{{Kind: kv.Delete, Key: []byte("old")}}, 1, "RENAME", "-INDOUBT...", "EXISTS old", ":0"},
	} {
		s := newTestServer(t, allowNonAtomic)
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if op.Kind == kv.Delete && test.times > 0 {
				test.times--
				for _, change := range test.changes {
					s.apply(&change)
				}
			}
			return nil
		})
		c := s.pipe()
		c.Want("SET old v; "+test.request+" old new", test.reply)
		c.Want(test.check, test.want)
	}
}

// flushTags has the form of the script with which Laravel removes tagged entries.
const flushTags = `
	local pattern = table.remove(ARGV, 1)
	for i = 1, #KEYS do
		redis.call('DEL', KEYS[i])
		for _, tag in ipairs(ARGV) do
			redis.call('ZREM', tag, (KEYS[i]:gsub(pattern, '')))
		end
	end`

func TestScriptThatIgnoresRepliesWritesSeveralKeys(t *testing.T) {
	const prefix, entries = "shop-database-shop-cache-", 1000
	s := newTestServer(t)
	top := *s.top.Load()
	top.Namespaces = []topology.Namespace{{Prefix: []byte("@redis:1:"), R: 2, W: 2, Evict: true, MaxBytes: 1 << 30}}
	s.setTopology(top, nil)
	c := s.pipe()
	c.Want("SELECT 1", "+OK")
	eval := []string{"EVAL", flushTags, fmt.Sprint(entries)}
	sets, members := "MSET kept 1", " 0 kept"
	for i := range entries {
		name := fmt.Sprintf("%060d", i)
		eval = append(eval, prefix+name)
		sets += " " + prefix + name + " v"
		members += " 0 " + name
	}
	eval = append(eval, strings.ReplaceAll(prefix, "-", "%-"), "a", "b", "c", "d", "e")
	c.Want(sets, "+OK")
	c.Want("ZADD a"+members, ":1001")

	// A failure leaves the tags, so the application can repeat the script.
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if string(op.Key) != "@redis:1:"+eval[entries] {
			return nil
		}
		return &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
	})
	if got := c.Do(eval...); !strings.HasPrefix(got, "-INDOUBT") {
		t.Fatal(got)
	}
	c.Want("ZCARD a", ":1001")
	s.intercept.Store(nil)
	if got := c.Do(eval...); got != "$nil" {
		t.Fatal(got)
	}
	c.Want("EXISTS kept "+strings.Join(eval[3:3+entries], " "), ":1")
	c.Want("ZRANGE a 0 -1", `*[ $"kept" ]`)
}

func TestScriptWithSeveralKeysStopsAfterFailedCall(t *testing.T) {
	for calls, want := range map[string]string{
		"'rpush','text',1 'del','n'":            `*[ $"x" $"1" ]`,
		"'incrby','text',-5 'incrby','n',5":     `*[ $"x" $"1" ]`,
		"'incr','text' 'incr','n' 'del','text'": `*[ $"x" $"1" ]`,
		"'incr','text' 'del','text','n'":        `*[ $"x" $"1" ]`,
		"'incr','n' 'incr','text' 'incr','n'":   `*[ $"x" $"2" ]`,
		"'del','unreachable' 'del','n'":         `*[ $"x" $"1" ]`,
	} {
		s := newTestServer(t, allowNonAtomic)
		s.setIntercept(func(op *kv.Op) *kv.Result {
			if string(op.Key) != "unreachable" {
				return nil
			}
			return &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
		})
		c := s.pipe()
		c.Want("MSET text x n 1; EVAL redis.call("+strings.ReplaceAll(calls, " ", ");redis.call(")+") 0", "-...")
		c.Want("MGET text n", want)
	}
}

func TestScriptWithSeveralKeysIsChecked(t *testing.T) {
	const setBoth = "redis.call('set','a',1);redis.call('set','b',1)"
	newTestServer(t).pipe().Want("EVAL "+setBoth+" 0", matchCrossSlot(notAtomic))
	c := newTestServer(t, allowNonAtomic).pipe()
	for script, want := range map[string]string{
		"EVAL " + setBoth + ";return(redis.call('get','a'))":                "-CROSSSLOT...",
		"EVAL " + setBoth + ";redis.call('set','c',server.call('get','a'))": "-CROSSSLOT...",
		"EVAL pcall(function()" + setBoth + "end)":                          "-CROSSSLOT...",
		"EVAL " + setBoth + ";error('stop')":                                "-ERR...",
		"EVAL_RO " + setBoth:                                                "-ERR Write commands...",
	} {
		c.Want(script+" 0", want)
		c.Want("EXISTS a b", ":0")
	}
	c.Want("EVAL "+setBoth+";return(7) 0", ":7")
	c.Want("EVAL "+setBoth+";redis.call('zrem','a',1) 0", "-INDOUBT...")
}

func TestRenameKeepsOldKeyIfCopyExpires(t *testing.T) {
	s := newTestServer(t, allowNonAtomic)
	c := s.pipe()
	c.Want("SET a v PX 20", "+OK")
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if op.Kind == kv.Delete {
			s.apply(&kv.Op{Kind: kv.Touch, Key: []byte("a")})
			s.apply(&kv.Op{Kind: kv.Delete, Key: []byte("b")}) // It has expired
		}
		return nil
	})
	c.Want("RENAME a b", "-INDOUBT...")
	c.Want("GET a", `$"v"`)
}

// A command in a transaction has the same error as outside one, although each key runs in another part.
func TestTransactionReportsErrorOfSplitCommand(t *testing.T) {
	s := newTestServer(t, allowNonAtomic).enablePrograms()
	c := s.pipe()
	c.Want("SET text v; SADD set m", ":1")
	for _, request := range []string{"SUNION text set", "SUNION set text"} {
		c.Want(request, "-WRONGTYPE...")
		c.Want("MULTI; "+request+"; EXEC", "*[ -WRONGTYPE...")
	}

	// The port accepts the value, and the coordinator has a lower limit.
	s.programs = newTestServer(t, func(front *frontend.Config, _ *Config) { front.MaxValueLen = 1024 }).enablePrograms().programs
	large := strings.Repeat("x", 1025)
	c.Want("MULTI", "+OK")
	c.Do("MSET", "small", "1", "large", large)
	if got := c.Do("EXEC"); !strings.HasPrefix(got, "*[ -INDOUBT") || !strings.Contains(got, "--max-value") {
		t.Errorf("EXEC returns %.200q", got)
	}
	c.Want("MGET small large", `*[ $"1" $nil ]`)
}

// flushedScripts empties its cache after each Load, as a concurrent SCRIPT FLUSH can.
type flushedScripts struct{ Scripts }

func (f flushedScripts) Load(source []byte, memory *account.Consumer) (*compiled.Script, error) {
	defer f.Flush()
	return f.Scripts.Load(source, memory)
}

func TestScriptWithSeveralKeysSurvivesScriptFlush(t *testing.T) {
	flush := func(_ *frontend.Config, cfg *Config) { cfg.Scripts = flushedScripts{cfg.Scripts} }
	c := newTestServer(t, allowNonAtomic, flush).pipe()
	c.Want("EVAL redis.call('set','a',1);redis.call('set','b',2);return(3) 0", ":3")
	c.Want("MGET a b", `*[ $"1" $"2" ]`)
}
