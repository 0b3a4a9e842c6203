package script

import "testing"

func TestStartsWithFirstKey(t *testing.T) {
	e := NewEngine()
	for source, want := range map[string]bool{
		`local n = redis.call("INCR", KEYS[1]) return n`:             true,
		`if redis.call("get", KEYS[1]) == ARGV[1] then return 1 end`: true,
		`local n = redis.call("INCRBY", KEYS[1])`:                    false,
		`local n = redis.call("INCRBY", KEYS[1], ARGV[1])`:           false,
		`if redis.call("get", KEYS[1]) then return 1 end`:            true,
		``:                                      false,
		`local n`:                               false,
		`local n = redis.call("INCR", KEYS[2])`: false,
		`local n = redis.call("INCR", ARGV[1])`: false,
		`local n = redis.call("INCR", KEYS[1] .. ":n")`:               false,
		`local n = redis.call("ECHO", KEYS[1])`:                       false,
		`local n = redis.call(ARGV[1], KEYS[1])`:                      false,
		`local n = redis:call("INCR", KEYS[1])`:                       false,
		`local n = redis.pcall("INCR", KEYS[1])`:                      false,
		`if ARGV[1] and redis.call("GET", KEYS[1]) then return 1 end`: false,
		`local KEYS = ARGV local n = redis.call("INCR", KEYS[1])`:     false,
	} {
		if script, err := e.Load([]byte(source), testMemory); err != nil || script.UsesFirstKey != want {
			t.Errorf("%s: got %+v and the error %v, want %t", source, script, err, want)
		}
	}
}
