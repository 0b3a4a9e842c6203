package memcache

import (
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/access"
	"unkai/internal/server/frontend"
)

func TestCachedump(t *testing.T) {
	lister := &fakeLister{keys: []string{"cart:7", "with space", "line\r\nEND", "b"}}
	c := startServer(t, func(c *frontend.Config) { c.Lister = lister }).dial(t)
	for request, want := range map[string]string{
		"1 0":  "ITEM cart:7 [3 b; 0 s]\r\nITEM b [3 b; 15 s]\r\nEND",
		"1  2": "ITEM cart:7 [3 b; 0 s]\r\nITEM b [3 b; 15 s]\r\nEND",
		"1 1":  "ITEM cart:7 [3 b; 0 s]\r\nEND",
		"0 0":  "END",
		"63 0": "END",
		"64 0": "CLIENT_ERROR Illegal slab id",
		"1":    "CLIENT_ERROR bad command line",
		"x 1":  "CLIENT_ERROR bad command line format",
	} {
		c.send("stats cachedump " + request + "\r\nmn\r\n")
		c.want(want + "\r\nMN\r\n")
	}
	lister.failAt = "b"
	c.send("stats cachedump 1 0\r\nmn\r\n")
	c.wantThenEOF("ITEM cart:7 [3 b; 0 s]\r\n")
}

func TestStatsRespectPermissions(t *testing.T) {
	h, p := startAuthServer(t, func(c *frontend.Config) { c.Lister = &fakeLister{keys: []string{"cart:7", "stock:1"}} })
	p.setUser("watch", "word", access.Monitor)
	as := func(name, password string) *client {
		c := h.dial(t)
		c.send(login(name, password))
		c.want("STORED\r\n")
		return c
	}
	ops, app, watch := as("ops", "secret"), as("app", "word"), as("watch", "word")
	ops.send("stats detail on\r\nget stock:1\r\n")
	ops.want("OK\r\nEND\r\n")
	app.send("stats cachedump 1 0\r\nstats conns\r\n")
	app.want("ITEM cart:7 [3 b; 0 s]\r\nEND\r\nCLIENT_ERROR user app may not monitor\r\n")
	watch.send("stats cachedump 1 0\r\nstats detail off\r\nstats detail dump\r\n")
	watch.want("CLIENT_ERROR user watch may not read\r\nCLIENT_ERROR user watch may not operate\r\nEND\r\n")
}

// The replies are those of memcached 1.6.18 to the same requests.
func TestStatsDetail(t *testing.T) {
	c := startServer(t, nil).dial(t)
	c.send("get early:1\r\nstats detail on\r\nset a:b 0 0 1\r\nx\r\nget a:b a:z c\r\ndelete a:q\r\nstats detail off\r\nget a:b\r\nstats detail dump\r\n")
	c.want("END\r\nOK\r\nSTORED\r\nVALUE a:b 0 1\r\nx\r\nEND\r\nNOT_FOUND\r\nOK\r\nVALUE a:b 0 1\r\nx\r\nEND\r\nPREFIX a get 2 hit 1 set 1 del 1\r\nEND\r\n")
	c.send("stats reset\r\nstats detail dump\r\nstats detail\r\nstats detail x\r\n")
	c.want("RESET\r\nEND\r\n" + strings.Repeat("CLIENT_ERROR usage: stats detail on|off|dump\r\n", 2))
}

func TestStatsSizesAndConns(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	c.send("stats sizes_enable\r\nstats sizes_disable\r\nstats conns\r\n")
	c.want("STAT sizes_status error\r\nSTAT sizes_error not_supported\r\nEND\r\nSTAT sizes_status disabled\r\nEND\r\n" +
		"STAT 1:addr tcp:" + c.LocalAddr().String() + "\r\nSTAT 1:listen_addr tcp:" + h.addr + "\r\nEND\r\n")
}

func TestBinaryStatsDetail(t *testing.T) {
	c := startServer(t, nil).dial(t)
	for _, step := range [][2]string{{"detail on", ""}, {"detail dump", "detailedEND\r\n"}, {"detail off", ""}, {"sizes_disable", "sizes_statusdisabled"}} {
		header := make([]byte, headerLen)
		header[0], header[1], header[3], header[11] = requestMagic, opStat, byte(len(step[0])), byte(len(step[0]))
		c.send(string(header) + step[0])
		got := ""
		for last := false; !last; {
			if _, err := io.ReadFull(c, header); err != nil || header[7] != 0 {
				t.Fatalf("%s: status %d, %v", step[0], header[7], err)
			}
			body := make([]byte, binary.BigEndian.Uint32(header[8:]))
			if _, err := io.ReadFull(c, body); err != nil {
				t.Fatal(err)
			}
			got, last = got+string(body), len(body) == 0
		}
		if got != step[1] {
			t.Errorf("%s: got %q, want %q", step[0], got, step[1])
		}
	}
}

// django-elasticache parses the reply to version strictly, and Amazon's .NET client the statistic.
func TestVersionHasNoSuffix(t *testing.T) {
	s := startServer(t, nil)
	c := s.dial(t)
	c.send("version\n")
	c.want("VERSION 1.6.18\r\n")
	for _, want := range []frontend.Stat{{Name: "version", Value: "1.6.18"}, {Name: "unkai_version", Value: "test"}} {
		if !slices.Contains((&server{Server: s.Server, cfg: s.Config()}).describeProcess(), want) {
			t.Errorf("stats lacks %v", want)
		}
	}
}
