package cli

import (
	"strconv"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/node"
)

// An operator adds an index to a node that has keys, queries it, and removes it.
func TestIndexCommandsOnRealNode(t *testing.T) {
	n := startNode(t, func(cfg *node.Config) { cfg.Buckets = node.DefaultConfig().Buckets })
	b := kv.Batch{Ops: []kv.Op{
		{Kind: kv.Set, Key: []byte("s:1"), Value: []byte(`{"user":"joe","count":3}`)},
		{Kind: kv.Set, Key: []byte("s:2"), Value: []byte(`{"user":"ann","count":5}`)},
	}}
	b.Run(n.Do)
	run := func(want int, args ...string) (out, stderr string) {
		t.Helper()
		return newTestApp().mustRun(t, want, append(args, httpFlag(n))...)
	}
	out, _ := run(exitOK, "index", "list")
	checkContains(t, "list", out, "no indexes")
	_, output := run(exitFailed, "find", "s:", "user=joe")
	checkContains(t, "find without an index", output, "unkai index add s: user")
	out, _ = run(exitOK, "index", "add", "s:", "user", "--wait")
	checkContains(t, "add", out, "s:", "user", "yes")
	run(exitConflict, "index", "add", "s:", "user")
	run(exitOK, "index", "add", "", "count", "--wait")
	for _, c := range []struct{ args, want string }{
		{"s:|user=joe", "s:1\n"},
		{"s:|count>3", "s:2\n"},
		{"s:|count>=3|count<5|user=joe|--values", `s:1 {"user":"joe","count":3}` + "\n"},
		{"s:|user=bob", ""},
		{"|count=5", "s:2\n"},
	} {
		if out, _ = run(exitOK, append([]string{"find"}, strings.Split(c.args, "|")...)...); out != c.want {
			t.Errorf("find %s prints %q, want %q", c.args, out, c.want)
		}
	}
	// Syntax from other tools is taken literally, with a note.
	for _, c := range []struct {
		code       int
		args, hint string
	}{
		{exitOK, "keys|s:*", "not a pattern"},
		{exitOK, "keys|s:*|--count", "not a pattern"},
		{exitOK, "find|s:|user==joe", "use a single ="},
		{exitFailed, "find|s:|user!=joe", "!= is not supported"},
		{exitOK, "index|add|t:|$.name", "not a JSONPath"},
		{exitOK, "index|add|t:|items[0]", "not a JSONPath"},
		{exitOK, "keys|t:", ""},
		{exitOK, "find|s:|user=bob", ""},
	} {
		_, output := run(c.code, strings.Split(c.args, "|")...)
		if output = strings.Join(strings.Fields(output), " "); !strings.Contains(output, c.hint) || c.hint == "" && output != "" {
			t.Errorf("%s: got %q, want %q", c.args, output, c.hint)
		}
	}
	run(exitUsage, "find", "s:", "joe")
	run(exitUsage, "index", "remove", "s:", "user") // No terminal for the prompt
	out, _ = run(exitOK, "index", "remove", "s:", "user", "--yes", "--json")
	if strings.Contains(out, `"user"`) || !strings.Contains(out, `"count"`) {
		t.Errorf("remove prints %s", out)
	}
	run(exitUsage, "index", "remove", "s:", "user", "--yes")

	// A throttled build reports the reason, and 'unkai jobs' mentions the build.
	run(exitOK, "job", "throttle", "1")
	for i := range 2000 { // Give every bucket some bytes to throttle
		b.Ops = append(b.Ops, kv.Op{Kind: kv.Set, Key: []byte("u:" + strconv.Itoa(i)), Value: []byte("{}")})
	}
	b.Run(n.Do)
	run(exitOK, "index", "add", "u:", "user")
	out, _ = run(exitOK, "index", "list")
	checkContains(t, "list", out, "unkai job throttle 0")
	out, _ = run(exitOK, "jobs")
	checkContains(t, "jobs", out, "an index is being built")
}
