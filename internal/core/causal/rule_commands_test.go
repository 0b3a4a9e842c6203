package causal_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
	"unkai/internal/server/memcache"
	"unkai/internal/test/frontendtest"
)

// This file collects the operations that the protocols can request. It tries every command, opcode and flag that their
// parsers know, so a new one needs no change here.

// ttls are the numeric arguments: an immediate expiration, none, and one after that of the keys in rule_test.go.
var ttls = []string{"-1", "0", "500"}

// catalog holds one command for each behavior.
type catalog struct {
	commands []*specCommand
	known    map[string]bool
}

// add adds the variants of an operation, and reports whether one was new. Its arguments become a few small values.
func (c *catalog) add(request string, op kv.Op) (isNew bool) {
	op.Key, op.NewCAS, op.Delta, op.Initial = nil, 0, 1, min(op.Initial, 1)
	op.Compare = op.Compare && op.Kind != kv.Get && op.Kind != kv.Touch && op.CAS != 0
	op.CAS = 1
	reads, values := []sibling{noSibling}, []string{""}
	if op.Compare {
		reads = []sibling{noSibling, firstSibling, lastSibling, allSiblings}
	}
	if op.Kind >= kv.Set && op.Kind <= kv.Prepend {
		op.Flags, values = 0, []string{"x"}
		if op.Kind != kv.Append && op.Kind != kv.Prepend {
			values = []string{"x", "0", "7"}
		}
	}
	for _, read := range reads {
		for _, value := range values {
			op.Value = []byte(value)
			name := fmt.Sprintf("%s (value %q, unique %d)", request, value, read)
			command := &specCommand{request: name, op: op, read: read}
			command.effect = command.findEffect()
			if behavior := command.describe(); !c.known[behavior] {
				c.known[behavior], isNew = true, true
				c.commands = append(c.commands, command)
			}
		}
	}
	return isNew
}

// describe returns what the command does to several kinds of items.
func (c *specCommand) describe() string {
	text := fmt.Sprint(c.op.Kind, c.read, c.op.Restored)
	for _, v := range []*specValue{nil, {text: "5"}, {text: "5", expiry: ruleExpiry}} {
		out := c.run(v, ruleStart)
		it := out.Item
		if hasExpired(it.Expiry, ruleStart) {
			it = kv.Item{Expiry: 1}
		}
		text += fmt.Sprint(out.Result.Status, out.Changed, it.Exists(), it.Expiry, it.Stale, it.Won, string(it.Value))
	}
	return text
}

// recorder is a memcached server that records the operations of a request.
type recorder struct {
	t    *testing.T
	addr string
	mu   sync.Mutex
	ops  []kv.Op
}

func startRecorder(t *testing.T) *recorder {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{t: t, addr: listener.Addr().String()}
	server := frontendtest.New(frontend.Config{
		Handler: r, Now: func() int64 { return ruleStart }, Log: slog.New(slog.DiscardHandler),
		MaxConns: 100, MaxValueLen: 100,
		Flush: func(context.Context, bulkdelete.FlushRequest) error { return nil },
		Stats: func(string) ([]frontend.Stat, bool) { return nil, false },
	})
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener, memcache.New(server)) }()
	t.Cleanup(func() {
		if err := errors.Join(server.Shutdown(context.Background()), <-served); err != nil {
			t.Error(err)
		}
	})
	return r
}

func (r *recorder) Do(b *kv.Batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range b.Ops[len(b.Results):] {
		op.Value = bytes.Clone(op.Value)
		r.ops = append(r.ops, op)
		b.Results = append(b.Results, kv.Result{Status: kv.Miss})
	}
}

// parse returns the operations of a request, which may be invalid.
func (r *recorder) parse(request string) (ops []kv.Op) {
	conn, err := net.Dial("tcp", r.addr)
	if err != nil {
		r.t.Fatal(err)
	}
	_, err = io.WriteString(conn, request)
	err = errors.Join(err, conn.(*net.TCPConn).CloseWrite())
	_, _ = io.Copy(io.Discard, conn) // The server may reset the connection after an invalid request
	if err := errors.Join(err, conn.Close()); err != nil {
		r.t.Fatal(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	ops, r.ops = r.ops, nil
	return ops
}

// addRequest reports whether the request is valid.
func (c *catalog) addRequest(r *recorder, request string) bool {
	ops := r.parse(request)
	for _, op := range ops {
		c.add(fmt.Sprintf("%q", request), op)
	}
	return len(ops) > 0
}

// addText adds the commands in the switch of the text protocol's parser.
func (c *catalog) addText(r *recorder) {
	source, err := os.ReadFile("../../server/memcache/text.go")
	if err != nil {
		r.t.Fatal(err)
	}
	cases := regexp.MustCompile(`case ".*:`).FindAllString(string(source), -1)
	for _, name := range regexp.MustCompile(`"\w+"`).FindAllString(strings.Join(cases, ""), -1) {
		name = strings.Trim(name, `"`)
		for _, ttl := range ttls {
			for _, args := range []string{" k", " k T", " T k", " k 0 T 1\r\nx", " k 0 T 1 1\r\nx"} {
				c.addRequest(r, name+strings.ReplaceAll(args, "T", ttl)+"\r\n")
			}
		}
		if len(name) == 2 && name[0] == 'm' {
			c.addMeta(r, name+" k %s\r\n")
			c.addMeta(r, name+" k 1 %s\r\nx\r\n")
		}
	}
	for _, mode := range []string{"ME", "MS", "C1"} { // As a restore or an import sends them
		c.addRequest(r, "ms k 10 V "+mode+"\r\n1 0 0\r\n7\r\n\r\n")
	}
}

// addMeta adds a meta command with each flag, and with each pair of the flags that affect its operation.
func (c *catalog) addMeta(r *recorder, format string) {
	plain := r.parse(fmt.Sprintf(format, ""))
	if len(plain) == 0 {
		return
	}
	var flags []string
	known := map[string]bool{fmt.Sprint(plain): true}
	for letter := 'A'; letter <= 'z'; letter++ {
		name := string(letter)
		for _, flag := range []string{"M" + name, name + "-1", name + "0", name + "500"} {
			ops := r.parse(fmt.Sprintf(format, flag))
			if text := fmt.Sprint(ops); len(ops) > 0 && !known[text] {
				known[text] = true
				flags = append(flags, flag)
			}
		}
	}
	for i, flag := range flags {
		for _, other := range append([]string{""}, flags[:i]...) {
			c.addRequest(r, fmt.Sprintf(format, flag+" "+other))
		}
	}
}

// addBinary tries each opcode with each layout of a packet.
func (c *catalog) addBinary(r *recorder) {
	layouts := []struct{ extras, value int }{{0, 0}, {0, 1}, {4, 0}, {8, 1}, {20, 0}}
	for opcode := range 256 {
		for _, layout := range layouts {
			packet := make([]byte, 24+layout.extras)
			packet[0], packet[1], packet[3], packet[4] = 0x80, byte(opcode), 1, byte(layout.extras)
			binary.BigEndian.PutUint32(packet[8:], uint32(layout.extras+1+layout.value))
			packet = append(packet, "kx"[:1+layout.value]...)
			if c.addRequest(r, string(packet)) {
				packet[23] = 1 // A CAS unique
				c.addRequest(r, string(packet))
			}
		}
	}
}

// addRedis adds the commands that run as one operation. An always-writable key rejects all others.
func (c *catalog) addRedis() {
	clock := func() rediscmd.Time { return rediscmd.Time{Now: ruleStart} }
	arguments := []string{"", "x", "0", "500", "500 x", "x EX 500", "x PXAT 1", "EX 500", "PXAT 1", "PERSIST"}
	for cmd := range rediscmd.All {
		for _, rest := range arguments {
			request := cmd.Name + " k " + rest
			args := bytes.Fields([]byte(request))
			var op kv.Op
			isValid := cmd.Class == rediscmd.Keyed && cmd.AcceptsLen(len(args)) && cmd.ToOp(&op, args, clock)
			if isMilliseconds := op.Expiry > ruleStart && op.Expiry < ruleExpiry; isValid && !isMilliseconds {
				c.add(request, op)
			}
		}
	}
}

// listCommands returns the commands of all protocols. The HTTP API and the Go client request no others.
func listCommands(t *testing.T) []*specCommand {
	c, r := catalog{known: map[string]bool{}}, startRecorder(t)
	c.addText(r)
	c.addBinary(r)
	c.addRedis()
	for kind := range kv.Kinds {
		if !slices.ContainsFunc(c.commands, func(c *specCommand) bool { return c.op.Kind == kind }) {
			t.Fatalf("no request has the kind %v", kind)
		}
	}
	return c.commands
}
