package memcache

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// hitHandler returns one fixed value for every get and stores nothing.
type hitHandler struct{ value []byte }

func (h hitHandler) Do(b *kv.Batch) {
	for i := len(b.Results); i < len(b.Ops); i++ {
		res := kv.Result{Status: kv.OK, Item: kv.Item{CAS: 1}}
		if b.Ops[i].Kind == kv.Get {
			start := len(b.Values)
			b.Values = append(b.Values, h.value...)
			res.Item.Value = b.Values[start:len(b.Values):len(b.Values)]
		}
		b.Results = append(b.Results, res)
	}
}

// pipelineOf16 returns 16 requests, as a pipelining client sends them in one write.
func pipelineOf16(request string) []byte {
	var in bytes.Buffer
	for i := range 16 {
		fmt.Fprintf(&in, request, fmt.Sprintf("bench:%010d", i))
	}
	return in.Bytes()
}

var benchRequests = []struct{ name, text string }{
	{"get", "get %s\r\n"},
	{"set", "set %s 0 0 100\r\n" + string(bytes.Repeat([]byte("v"), 100)) + "\r\n"},
	{"mg", "mg %s v t c\r\n"},
	{"incr", "incr %s 1\r\n"},
	{"binary get", withKey(frame{op: opGet})},
	{"binary set", withKey(frame{op: opSet, extras: noExtras, value: string(bytes.Repeat([]byte("v"), 100))})},
	{"binary incr", withKey(frame{op: opIncr, extras: byOne})},
}

// withKey encodes a packet with a %s placeholder for the key.
func withKey(f frame) string {
	f.key = fmt.Sprintf("bench:%010d", 0)
	return strings.Replace(encodeRequests(f), f.key, "%s", 1)
}

// BenchmarkProcessBatch measures a connection's work per operation, without system calls.
func BenchmarkProcessBatch(b *testing.B) {
	s := frontendtest.New(frontend.Config{
		Handler: hitHandler{make([]byte, 100)}, Now: func() int64 { return testNow }, MaxConns: 100,
		MaxValueLen: 1 << 20,
	})
	for _, r := range benchRequests {
		b.Run(r.name, func(b *testing.B) {
			run := startRepeater(b, s, pipelineOf16(r.text))
			b.ReportAllocs()
			for n := 0; b.Loop(); n++ {
				if n%16 == 0 {
					run()
				}
			}
		})
	}
}

// BenchmarkPipelined measures the time per operation over TCP, with 16 requests per write.
func BenchmarkPipelined(b *testing.B) {
	for _, r := range benchRequests {
		b.Run(r.name, func(b *testing.B) {
			h := startServer(b, func(c *frontend.Config) { c.Handler = hitHandler{make([]byte, 100)} })
			in := pipelineOf16(r.text)
			c := h.dial(b)
			c.send(string(in))
			replies := make([]byte, len(fetchReplies(b, h, in)))
			if _, err := io.ReadFull(c, replies); err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for n := 0; b.Loop(); n++ {
				if n%16 != 0 {
					continue
				}
				if _, err := c.Write(in); err != nil {
					b.Fatal(err)
				}
				if _, err := io.ReadFull(c, replies); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// fetchReplies sends requests on a new connection and returns all replies.
func fetchReplies(b *testing.B, h *testServer, in []byte) []byte {
	c := h.dial(b)
	if in[0] == requestMagic {
		c.send(string(in) + encodeRequests(frame{op: opQuitQ}))
	} else {
		c.send(string(in) + "quit\r\n")
	}
	out, err := io.ReadAll(c)
	if err != nil {
		b.Fatal(err)
	}
	return out
}
