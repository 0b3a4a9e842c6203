package script

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/base/account"
	"unkai/internal/core/resp"
	"unkai/internal/server/redis/compiled"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

var (
	testMemory = account.New(64<<20).NewConsumer(account.Shared, nil)
	testKeys   = [][]byte{[]byte("k")}
	testArgs   = [][]byte{[]byte("5"), []byte("b")}
)

// executeFake responds to the tests' commands as an empty Redis does.
func executeFake(command [][]byte) resp.Value {
	switch string(command[0]) {
	case "echo":
		return resp.Bulk(command[len(command)-1])
	case "ping":
		return resp.Status("PONG")
	case "exists":
		return resp.Int(0)
	case "mget":
		return resp.Array(resp.Null)
	case "incrby":
		return resp.Error("ERR value is not an integer or out of range")
	case "costly":
		return resp.Error(LimitExceeded)
	}
	return resp.Null
}

func evaluate(e *Engine, source string) (resp.Value, bool) {
	run, err := loadRun(e, []byte(source), testMemory)
	if err != nil {
		return resp.Error(err.Error()), false
	}
	return run(testKeys, testArgs, testMemory, executeFake)
}

func readScripts(t testing.TB) (scripts []string) {
	file, err := os.ReadFile("testdata/scripts.lua")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(string(file), "\n") {
		if line != "" && !strings.HasPrefix(line, "--") {
			scripts = append(scripts, line)
		}
	}
	return scripts
}

func encodeEval(source string) []byte {
	return fmt.Appendf(nil, "*6\r\n$4\r\nEVAL\r\n$%d\r\n%s\r\n$1\r\n1\r\n$1\r\nk\r\n$1\r\n5\r\n$1\r\nb\r\n", len(source), source)
}

func TestRepliesMatchRedis(t *testing.T) {
	conn, err := net.Dial("tcp", testenv.StartRedis(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	replies := bufio.NewReader(conn)
	e := NewEngine()
	for _, source := range append(readScripts(t), "local a = 1\n\nlocal b = a .. {}\nreturn b",
		"--[=== x\nreturn 1", "--[=\nreturn 1 --[", "--[==[ ]] \n ]==] return\f1\v+ 1", "--[[\r\n\n\r]] return nil + 1",
		"return [[\r\n--a\r\rb]] .. '--' .. \"\\\"--\"", "return 'a\\\r\nb\\\n\rc'", "local f = (tostring) --[[ ]] (1) return f",
		"#!lua", "#!js\n", "#!lua x=1\n", "#!lua flags=a\n", "#!lua flags=\nreturn 1", "#!lua flags=allow-oom,no-writes\nredis.call('get', 'k')\nredis.call('del', 'k')") {
		if _, err := conn.Write(append(encodeEval(source), encodeEval("return {ok='END'}")...)); err != nil {
			t.Fatal(err)
		}
		want := ""
		for {
			line, err := replies.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			if line == "+END\r\n" {
				break
			}
			want += line
		}
		if got, _ := evaluate(e, source); got.String() != want {
			t.Errorf("%s\n got %q\nwant %q", source, got, want)
		}
	}
}

func TestNamesMatchRedis(t *testing.T) {
	const source = `
		local names = {}
		for name, v in pairs(_G) do
			if name ~= 'server' and name ~= '__redis__err__handler' then
				table.insert(names, name .. ':' .. type(v))
				for member, v in pairs(type(v) == 'table' and name:find('^%l') and v or {}) do
					if member ~= '_COPYRIGHT' and member ~= '_DESCRIPTION' then
						table.insert(names, name .. '.' .. member .. ':' .. type(v))
					end
				end
			end
		end
		return {ok = table.concat(names, ' ')}`
	reply, _ := evaluate(NewEngine(), source)
	got := slices.Sorted(strings.FieldsSeq(string(reply.Bytes)))
	want := slices.Sorted(strings.FieldsSeq(redistest.Dial(t, testenv.StartRedis(t)).Do("EVAL", source, "0")[1:]))
	if !slices.Equal(got, want) || !slices.Contains(got, "table.maxn:function") {
		t.Errorf("\n got %v\nwant %v", got, want)
	}
}

// A script with several keys gets no real replies, so it must have no way to observe them.
func TestIndirectCallsObserveReplies(t *testing.T) {
	for _, global := range []string{"type", "_G", "load", "loadstring", "xpcall", "coroutine"} {
		p, _, err := compile([]byte("redis.call('ping') return "+global), newBudget(), testMemory)
		if err != nil || p.IgnoresReplies != (global == "type") {
			t.Errorf("%s: %+v, %v", global, p, err)
		}
	}
}

func TestCoroutinesEndWithTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // It fails if a goroutine remains
		for _, end := range []string{"", "error()", "coroutine.wrap(function() string.dump() end)()"} {
			e := NewEngine()
			reply, _ := evaluate(e, "coroutine.create(type) coroutine.wrap(function() while true do pcall(coroutine.yield) end end)() "+end)
			checkNoInternalError(t, e, reply)
		}
	})
}

func TestOutcome(t *testing.T) {
	const invalid = "-ERR Error compiling script (new function): user_script:"
	for _, test := range []struct {
		source string
		prefix string
		ok     bool
	}{
		{"return redis.error_reply('BAD thing')", "-BAD thing", true},
		{"error(redis.error_reply('BAD thing'))", "-BAD thing", false},
		{"error()", "-ERR unknown error", false},
		{"return redis.call('echo', 0.1)", "$3\r\n0.1", true},
		{"return redis.call('echo', ('a'):rep(2e6))", "$2000000\r\n", true},
		{"return {double = 1}", "-UNSUPPORTED ERR scripts cannot use the RESP3", false},
		{"return pcall(cjson.new)", "-UNSUPPORTED ERR scripts cannot use cjson.new", false},
		{"return loadfile", "-ERR user_script:1: Script attempted to access", false},
		{"\nreturn (", invalid + "2: syntax error near '<eof>'", false},
		{"while true do local f = function() break end end", invalid + "1: no loop", false},
		{"goto x", invalid, false},
		{"\x1bLua", invalid, false},
	} {
		if got, ok := evaluate(NewEngine(), test.source); !strings.HasPrefix(got.String(), test.prefix) || ok != test.ok {
			t.Errorf("%s: got %.200q, %v", test.source, got, ok)
		}
	}
}

func TestRunsShareNoState(t *testing.T) {
	const source = `
		local changed = 0
		local own = {}
		for _, t in ipairs{KEYS, ARGV, own, redis.call('ping'), redis, math, string, table, cjson, bit, getmetatable(''), getmetatable(_G)} do
			if t.mark or t[#t] == 'mark' then changed = changed + 1 end
			pcall(function() t.mark = 1 end)
			pcall(rawset, t, 'mark', 1)
			pcall(setmetatable, t, {__index = {mark = 1}})
			pcall(table.insert, t, 'mark')
		end
		local before = math.random()
		math.randomseed(1)
		if before == math.random() then changed = changed + 1 end
		math.randomseed(1)
		return changed`
	e := NewEngine()
	var runs sync.WaitGroup
	for range 4 {
		runs.Go(func() {
			for range 3 {
				if got, _ := evaluate(e, source); got.String() != ":0\r\n" {
					t.Errorf("got %q", got)
				}
			}
		})
	}
	runs.Wait()
}

func TestCacheEvictsLeastRecentlyUsed(t *testing.T) {
	e := NewEngine()
	e.cache = newCache(16 << 10)
	used := "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB" // "return 1"
	for i := 1; i < 100; i++ {
		evaluate(e, fmt.Sprint("return ", i))
		if e.Lookup(used) == nil || e.cache.size > e.cache.capacity {
			t.Fatalf("after %d scripts, the cache lost the used script or holds too much: %d bytes", i, e.cache.size)
		}
	}
	if e.Lookup(hashSource([]byte("return 2"))) != nil || e.cache.findBySource([]byte("return 2")) != nil {
		t.Error("the unused script is still cached")
	}
	e.Flush()
	if e.Lookup(used) != nil || len(e.cache.bySource) > 0 {
		t.Error("Flush kept a script")
	}
}

func checkNoInternalError(t *testing.T, e *Engine, reply resp.Value) {
	if strings.HasPrefix(reply.String(), "-"+internalError) {
		t.Fatal(reply)
	}
	if len(e.budget.executions)+len(e.budget.overdraft) != 0 {
		t.Fatal("a reservation was not released")
	}
}

func FuzzSource(f *testing.F) {
	for _, source := range readScripts(f) {
		f.Add(source)
	}
	f.Fuzz(func(t *testing.T, source string) {
		e := NewEngine()
		reply, _ := evaluate(e, source)
		checkNoInternalError(t, e, reply)
	})
}

// FuzzLibrary reaches the library directly, because most mutated source does not parse.
func FuzzLibrary(f *testing.F) {
	e := NewEngine()
	run, err := loadRun(e, []byte(`
		local a, b, n = ARGV[1], ARGV[2], tonumber(ARGV[3])
		pcall(function() for _ in a:gmatch(b) do end end)
		for _, library in ipairs{bit, cmsgpack, struct, math, string, table, {cjson.encode, loadstring, tonumber, select, unpack, next, cjson.decode}} do
			for _, f in pairs(library) do
				if f == string.dump then f = nil end -- It would end the run
				pcall(f, a, b, n) pcall(f, a, b, a) pcall(f, a, n, b) pcall(f, n, b) pcall(f, {a, b}, n, b)
			end
		end`), testMemory)
	if err != nil {
		f.Fatal(err)
	}
	f.Add("%5.2f %s %1", "^([^%d-]*)().-%s?$", 1.0)
	f.Add(">!4bc0 i3sd", "\x01abcdefg\x00", 1.0)
	f.Add("\x82\xa1a\xcd\x01\x00\x01\xdc\x00\x01\xc0", "(%b())%f[a]%1", 0.0)
	f.Add(`{"a":[1,null]}`, "2", -1.0)
	f.Fuzz(func(t *testing.T, a, b string, n float64) {
		reply, _ := run(nil, [][]byte{[]byte(a), []byte(b), fmt.Append(nil, n)}, testMemory, executeFake)
		checkNoInternalError(t, e, reply)
	})
}

// loadRun compiles a script and returns the function that runs it.
func loadRun(e *Engine, source []byte, memory *account.Consumer) (compiled.RunFunc, error) {
	script, err := e.Load(source, memory)
	if err != nil {
		return nil, err
	}
	return script.Run, nil
}
