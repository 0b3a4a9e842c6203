package script

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/resp"
	"unkai/internal/test/testenv"
)

const withLongString = "local s = ('1'):rep(1e6) "

var excessiveScripts = []struct {
	name   string
	source string
	want   limitError
}{
	{"source", strings.Repeat(" ", maxSource+1), errSource},
	{"tokens", "return " + strings.Repeat("#", 100_000), errTokens},
	{"parentheses", "return " + nest("(", "1", ")", 5000), errNesting},
	{"constructors", "return " + nest("{", "", "}", 7900), errNesting},
	{"unary operators", "return " + nest("#", "1", "", 15_900), errNesting},
	{"binary operators", "return " + nest("1+", "1", "", 5000), errNesting},
	{"chained calls", "return " + nest("", "type", "''", 5000), errNesting},
	{"blocks", nest("do ", "", "end ", 5000), errNesting},
	{"functions", nest("return function() ", "", "end ", 2000), errNesting},

	{"loop", "while true do end", errInstructions},
	{"zero step", "for i = 1, 1, 0 do end", errInstructions},
	{"caught loop", "repeat pcall(function() while true do end end) until false", errInstructions},
	{"errors", "while true do pcall(error) end", errInstructions},
	{"comparison", withLongString + "local t = s:upper() while s == t do end", errInstructions},
	{"ordering", withLongString + "local t = s .. 1 while s < t do end", errInstructions},
	{"hashing", withLongString + "while not math[s] do end", errInstructions},
	{"coercion", withLongString + "while s + 1 do end", errInstructions},
	{"subnormal numbers", "while tonumber('1e-320') do end", errInstructions},
	{"underflow", "while tonumber('1e-329') do end", errInstructions},
	{"exact digits", "while string.format('%.99e', 1e-300) do end", errInstructions},
	{"remainder", "while math.fmod(1e308, 3e-308) do end", errInstructions},
	{"backtracking", "return ('a'):rep(99):find(('a*'):rep(20) .. 'b')", errInstructions},
	{"plain search", withLongString + "return s:find(s:sub(5e5) .. 2, 1, true)", errInstructions},
	{"shifting", "table.insert({}, -1e18, 1)", errInstructions},
	{"holes", "local t = {unpack({}, 1, 1e4)} while not next(t) do end", errInstructions},
	{"commands", "while true do redis.pcall('ping') end", errCommands},
	{"caller's limit", "pcall(redis.pcall, 'costly')", LimitExceeded},

	{"recursion", "local function f() f() end f()", errCallDepth},
	{"caught recursion", "local function f() pcall(f) end f()", errCallDepth},
	{"callbacks", "local function f() table.sort({1, 2}, f) end f()", errCallDepth},
	{"nested recursion", "local function f() return " + nest("{", "f()", "}", 190) + " end f()", errMemory},

	{"concatenation", "local s = 'a' while true do s = s .. s end", errMemory},
	{"repetition", "return ('abc'):rep(1e300)", errMemory},
	{"tables", "local t while true do t = {t, {}, {}} end", errMemory},
	{"fields", "local t while true do t = {a = t} end", errMemory},
	{"closures", "local f while true do local g = f f = function() return g, f end end", errMemory},
	{"unpack", "return unpack({}, 1, 1e9)", errMemory},
	{"substitution", withLongString + "return s:gsub('.', s)", errMemory},
	{"messages", withLongString + "while true do pcall(error, s) end", errMemory},
	{"arguments", withLongString + "while true do redis.call('get', s) end", errMemory},
	{"JSON size", withLongString + "for i = 1, 50 do s = {s, s} end cjson.encode(s)", errMemory},
	{"JSON depth", "cjson.decode(('['):rep(1e5))", errNesting},
	{"JSON cycle", "local t = {} t.t = t cjson.encode(t)", errNesting},
	{"pattern depth", "return ('a'):find(('b?'):rep(1e5))", errNesting},

	{"handler recursion", "return setmetatable({}, {__index = function(t) return t.x end}).x", errCallDepth},
	{"handler chain", "local t = {} setmetatable(t, {__index = t}) while true do pcall(function() return t.x end) end", errInstructions},
	{"balance", withLongString + "return s:find('%b12')", errInstructions},
	{"highest key", "local t = {unpack({}, 1, 1e4)} while table.maxn(t) do end", errInstructions},
	{"compilation", "while loadstring('') do end", errMemory},
	{"coroutines", "local function f() coroutine.wrap(f)() end f()", errMemory},
	{"loop in a coroutine", "coroutine.resume(coroutine.create(function() while true do end end))", errInstructions},
	{"struct size", withLongString + "while struct.pack('s', s) do end", errMemory},
	{"struct search", withLongString + "while true do pcall(struct.unpack, 's', s) end", errInstructions},
	{"MessagePack size", "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)", errInstructions},
	{"MessagePack depth", `cmsgpack.unpack(('\145'):rep(1e5))`, errNesting},

	{"cyclic reply", "local t = {} t[1] = t return t", errNesting},
	{"shared tables", "local t = {} for i = 1, 50 do t = {t, t} end return t", errReply},
	{"shared strings", withLongString + "return {s, s}", errReply},
}

func nest(before, middle, after string, depth int) string {
	return strings.Repeat(before, depth) + middle + strings.Repeat(after, depth)
}

func TestLimits(t *testing.T) {
	e := NewEngine()
	for _, test := range excessiveScripts {
		t.Run(test.name, func(t *testing.T) {
			got, ok := evaluate(e, test.source)
			if ok || string(got.Bytes) != string(test.want) {
				t.Errorf("got %.200q, want %q", got, test.want)
			}
			checkNoInternalError(t, e, got)
		})
	}
}

func measureLiveBytes() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc + stats.StackInuse)
}

// The estimates in limits.go depend on the Go runtime, so this test compares them with the heap.
func TestChargesCoverLiveMemory(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	fill := func(statement string) string {
		return "local t = {} for i = 1, 1e4 do " + statement + " end redis.call('measure')"
	}
	for _, source := range []string{
		fill("t[i] = tostring(i / 7)"),
		fill("t[tostring(i / 7)] = tostring(i / 7)"),
		fill("if i < 500 then coroutine.wrap(function() pcall(coroutine.yield) end)() end"),
		fill("if i < 500 then t[i] = loadstring('return 1') end"),
		fill("t = {t}"),
		fill("t = {a = t}"),
		fill("local u = t t = function() return u end"),
		fill("t[i] = ('a'):gmatch('(a)') t[i]()"),
		"local function f(n) return " + nest("{", "n == 0 and redis.call('measure') or f(n - 1)", "}", 100) + " end f(100)",
		"local function f(n) return n == 0 and redis.call('measure') or pcall(f, n - 1) end f(400)",
	} {
		b := newBudget()
		p, _, err := compile([]byte(source), b, testMemory)
		if err != nil {
			t.Fatal(err)
		}
		live := -measureLiveBytes()
		m := &machine{meter: b.admit(testMemory)}
		m.execute = func([][]byte) resp.Value {
			live += measureLiveBytes()
			return resp.OK
		}
		var run sync.WaitGroup
		run.Go(func() { m.callForValue(p.main.toValue()) }) // A new goroutine has a small stack.
		run.Wait()
		m.stopCoroutines()
		if m.commands != 1 || live > m.allocated {
			t.Errorf("%.90s: %d bytes are live, but %d were charged", source, live, m.allocated)
		}
	}
}

func TestCacheSizeCoversLiveMemory(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	for _, statement := range []string{"a=a ", "a=####a ", "a'''''''' ", "a=function()a=a end "} {
		before := measureLiveBytes()
		main, size, err := compile([]byte("local a "+strings.Repeat(statement, 1500)), newBudget(), testMemory)
		if live := measureLiveBytes() - before; err != nil || live > size {
			t.Errorf("%s: %d bytes are live, but the size is %d; error %v", statement, live, size, err)
		}
		runtime.KeepAlive(main)
	}
}

// The test reruns itself in a process that the kernel limits to 384 MiB of data. Without the
// account, its 64 concurrent scripts would hold 1 GiB.
func TestLimitsUnderMemoryCap(t *testing.T) {
	testenv.SkipIfShort(t)
	testenv.SkipAllocsUnderRace(t)
	const capped = "UNKAI_TEST_MEMORY_CAPPED"
	if os.Getenv(capped) == "" {
		cmd := exec.Command("sh", "-c", `ulimit -s 1024 && ulimit -d 393216 && exec "$0" -test.run="^$1\$"`, os.Args[0], t.Name())
		// With a concurrent collector, the peak amount of garbage would depend on the schedule.
		cmd.Env = append(os.Environ(), capped+"=1", "GOMEMLIMIT=128MiB", "GOMAXPROCS=4", "GODEBUG=gcstoptheworld=2")
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %.2000s", err, output)
		}
		return
	}
	e := NewEngine()
	hold, err := loadRun(e, []byte("local s = ('a'):rep(16e6) for i = 1, 100 do redis.call('yield') end"), testMemory)
	if err != nil {
		t.Fatal(err)
	}
	yield := func([][]byte) resp.Value {
		runtime.Gosched()
		return resp.Null
	}
	var runs sync.WaitGroup
	for i := range testenv.ByTier(64, 640) {
		runs.Go(func() {
			if got, ok := hold(nil, nil, testMemory, yield); !ok {
				t.Error(got)
			}
			test := excessiveScripts[i%len(excessiveScripts)]
			if got, _ := evaluate(e, test.source); string(got.Bytes) != string(test.want) {
				t.Errorf("%s: got %.200q", test.name, got)
			}
		})
	}
	runs.Wait()
}
