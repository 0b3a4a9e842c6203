package script

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/resp"
)

// newDocument returns a JSON array of about 4 kB, whose elements have the given format.
func newDocument(element string) string {
	var elements []string
	for size := 0; size < 4000; size += len(elements[len(elements)-1]) + 1 {
		elements = append(elements, fmt.Sprintf(element, len(elements)))
	}
	return "[" + strings.Join(elements, ",") + "]"
}

const recodeJSON = "return #cjson.encode(cjson.decode(ARGV[1]))"

var benchmarkScripts = []struct {
	name   string
	source string
	arg    string
}{
	{"Additions", "local s = 0 for i = 1, 1000 do s = s + i end return s", ""},
	{"JSONObjects", recodeJSON,
		newDocument(`{"id":%[1]d,"name":"user %[1]d","price":%[1]d.25,"tags":["a","b"],"ok":true}`)},
	{"JSONNumbers", recodeJSON, newDocument(`%d.5`)},
	{"JSONEscapes", recodeJSON, newDocument(`"App\\Jobs\\Send%d: \"caf\u00e9\" https:\/\/example.com\/"`)},
	{"JSONFields", recodeJSON, "{" + strings.Trim(newDocument(`"field%[1]d":"value %[1]d"`), "[]") + "}"},
	{"Calls", "local function f(n) if n < 2 then return n end return f(n - 1) + f(n - 2) end return f(12)", ""},
	{"Concat", "local s = '' for i = 1, 100 do s = s .. i .. ',' end return #s", ""},
	{"Format", `
		local t = {}
		for i = 1, 100 do t[#t + 1] = string.format('%s:%d', 'k', i) end
		return #table.concat(t)`, ""},
	{"Patterns", "local n = 0 for w in ARGV[1]:gmatch('%a+') do n = n + #w end return n",
		strings.Repeat("some words, ", 50)},
	{"Array", `
		local t, s = {}, 0
		for i = 1, 200 do table.insert(t, i * 7919 % 200) end
		table.sort(t)
		for _, v in ipairs(t) do s = s + v end
		return s`, ""},
	{"Fields", `
		local t, s = {}, 0
		for i = 1, 100 do t['k' .. i] = {id = i, score = i / 2} end
		for _, v in pairs(t) do s = s + v.score end
		return s`, ""},
	{"Unlock", "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0", "token"},
	{"RateLimiter", `
		local count = redis.call('incr', KEYS[1])
		if count == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end
		return {count, redis.call('pttl', KEYS[1])}`, "5"},
	{"TokenBucket", `
		local now = tonumber(ARGV[1])
		local tokens = tonumber(redis.call('hget', KEYS[1], 'tokens')) or 10
		local last = tonumber(redis.call('hget', KEYS[1], 'last')) or now
		tokens = math.min(10, tokens + math.max(0, now - last) * 0.5)
		local allowed = tokens >= 1
		if allowed then tokens = tokens - 1 end
		redis.call('hset', KEYS[1], 'tokens', tokens, 'last', now)
		return {allowed and 1 or 0, tostring(tokens)}`, "1700000000"},
}

func BenchmarkScript(b *testing.B) {
	for _, test := range benchmarkScripts {
		b.Run(test.name, func(b *testing.B) {
			run, err := loadRun(NewEngine(), []byte(test.source), testMemory)
			if err != nil {
				b.Fatal(err)
			}
			args := [][]byte{[]byte(test.arg)}
			b.ReportAllocs()
			for b.Loop() {
				if reply, ok := run(testKeys, args, testMemory, func([][]byte) resp.Value { return resp.Int(2) }); !ok {
					b.Fatal(reply)
				}
			}
		})
	}
}
