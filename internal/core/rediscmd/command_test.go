package rediscmd

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/core/terms"
)

const testNow = 1_000_000

func describeKey(k *Key) string {
	if !k.Exists || k.Expiry != 0 && k.Expiry <= testNow {
		return "absent"
	}
	return fmt.Sprintf("%q %d %d", k.Value, k.Flags, k.Expiry)
}

// Run must count its changes and change nothing after an error, and ToOp must have the same effect.
func FuzzCommands(f *testing.F) {
	for _, args := range []string{
		"k", "k 5", "k -1", "k f", "k 5 v", "k f 1.5", "k -3 -1", "k v NX", "k v XX PX 5", "k v EXAT 1", "k EX 9", "k PXAT 1",
		"k PERSIST", "k 9 GT", "k v IFEQ 1", "k 0 MATCH [^a-c]*", "k 9223372036854775807", "k 1e4000",
		"k CH 2 f 1 g 3 f", "k inf (1 BYSCORE REV LIMIT 1 1", "k - [g", "k k LEFT RIGHT", "k f RANK -1", "k -9223372036854775808 1",
	} {
		f.Add([]byte(args), []byte("1"))
		f.Add([]byte(args), []byte{})
		f.Add([]byte(args), []byte("\x01f@0000000\x01g?0000000"))
		f.Add([]byte(args), []byte("\x01f\x011"))
	}
	f.Fuzz(func(t *testing.T, line, value []byte) {
		for cmd := range All {
			args := append([][]byte{[]byte(cmd.Name)}, bytes.Split(line, []byte(" "))...)
			if cmd.Class != Keyed || len(line) > 1000 || terms.HasMagicPrefix(value) || !cmd.AcceptsLen(len(args)) || cmd.HasSeveralKeys(args) {
				continue
			}
			checkCommand(t, cmd, args, kv.Item{})
			checkCommand(t, cmd, args, kv.Item{CAS: 1, Value: value, Flags: 7})
			for _, flags := range []uint32{0, rediskey.HashFlags, listType, setType, sortedSetType} {
				checkCommand(t, cmd, args, kv.Item{CAS: 1, Value: value, Expiry: testNow + 1500, Flags: flags})
			}
		}
	})
}

func checkCommand(t *testing.T, cmd *Command, args [][]byte, it kv.Item) {
	k := &Key{Now: testNow, MaxValueLen: 2000}
	if it.Exists() {
		k.Load(&it)
	}
	snapshot, before := *k, describeKey(k)
	reply := cmd.Run(k, args)
	after := describeKey(k)
	if describeKey(&snapshot) != before || k.Changes == 0 && after != before || k.Changes > 0 && (reply.IsError() || !cmd.Writes()) {
		t.Errorf("%q on %s: %q and %s after %d changes", args, before, reply, after, k.Changes)
	}
	var op kv.Op
	now := func() Time { return Time{Now: testNow} }
	if !cmd.ToOp(&op, args, now) {
		return
	}
	var res kv.Result
	command.Env{Now: testNow, CAS: 2}.ApplyInPlace(&it, &op, &res, nil)
	if op.NoValue {
		res.Item.Value = nil
	}
	_, value := terms.SplitRawValue(it.Value)
	opAfter := describeKey(&Key{Exists: it.Exists(), Value: value, Flags: it.Flags, Expiry: it.Expiry})
	opReply := cmd.Reply(&res, args, func() Env { return snapshot.Env }, ReplyOptions{})
	if opReply.String() != reply.String() || opAfter != after {
		t.Errorf("%q on %s: Run gives %q and %s, the operation gives %q and %s", args, before, reply, after, opReply, opAfter)
	}
}

// Redis 7.0 lacks some of these commands, and its clock cannot be fixed.
func TestReplies(t *testing.T) {
	k := &Key{Now: testNow, MaxValueLen: 4}
	for _, step := range [][2]string{
		{"SET k a IFEQ a", "$-1"},
		{"SET k a PX 1499", "+OK"},
		{"TTL k", ":1"},
		{"PEXPIRE k 1500", ":1"},
		{"PEXPIRE k 1500 GT", ":0"},
		{"SET k b IFEQ b", "$-1"},
		{"SET k b IFEQ a KEEPTTL", "+OK"},
		{"TTL k", ":2"},
		{"PTTL k", ":1500"},
		{"APPEND k 1234", "-UNSUPPORTED ERR value exceeds --max-value"},
		{"DELIFEQ k a", ":0"},
		{"DELIFEQ k b", ":1"},
		{"HSET k name value", "-UNSUPPORTED ERR value exceeds --max-value"},
		{"INCRBYFLOAT k 1e999999", "-ERR value is not a valid float"},
		{"TYPE k", "+none"},
	} {
		args := bytes.Fields([]byte(step[0]))
		if got := Lookup(args[0]).Run(k, args).String(); got != step[1]+"\r\n" {
			t.Errorf("%s: got %q, want %s", step[0], got, step[1])
		}
	}
}

// A backtracking matcher would not finish.
func TestPatternWithManyStars(t *testing.T) {
	var m Matcher
	if m.Matches(Pattern(strings.Repeat("a*", 100)+"b"), bytes.Repeat([]byte("a"), 250)) || m.Err() != nil {
		t.Error("want a mismatch, got a match or the error", m.Err())
	}
}

func TestRandomMembersAreUniform(t *testing.T) {
	run := func(k *Key, line string) resp.Value {
		args := bytes.Fields([]byte(line))
		return Lookup(args[0]).Run(k, args)
	}
	for _, line := range []string{"SPOP k 2", "SRANDMEMBER k 2", "SRANDMEMBER k -2"} {
		counts := map[string]int{}
		for seed := range uint64(1000) {
			k := &Key{Seed: seed, MaxValueLen: 100}
			run(k, "SADD k a b c d")
			for _, member := range run(k, line).Elems {
				counts[string(member.Bytes)]++
				if isGone := run(k, "SISMEMBER k "+string(member.Bytes)).Int == 0; isGone != strings.HasPrefix(line, "SPOP") {
					t.Fatalf("%s returned %q and left %q", line, member.Bytes, k.Value)
				}
			}
		}
		if min(counts["a"], counts["b"], counts["c"], counts["d"]) < 440 {
			t.Errorf("%s: got %v, want about 500 each", line, counts)
		}
	}
}
