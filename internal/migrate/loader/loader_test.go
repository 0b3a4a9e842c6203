package loader

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/migrate/records"
)

// shelf is what servers share that store for each other.
type shelf struct {
	mu   sync.Mutex
	held map[string]string // to the rest of the request, and the value
	adds int
	skew time.Duration // of the servers' clock
	// answer may give another answer than is due to a request, by how many there were; stored
	// says whether the item is stored all the same. "close" ends the connection.
	answer func(n int, key string) (line string, stored bool)
}

// serve has a server store there, until stop.
func (s *shelf) serve(t *testing.T) (endpoint string, stop func()) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	var conns []net.Conn
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns = append(conns, c)
			mu.Unlock()
			wg.Go(func() {
				defer func() { _ = c.Close() }()
				for r := bufio.NewReader(c); s.one(r, c); {
				}
			})
		}
	})
	stop = sync.OnceFunc(func() {
		_ = l.Close()
		mu.Lock()
		for _, c := range conns {
			_ = c.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	t.Cleanup(stop)
	return l.Addr().String(), stop
}

func (s *shelf) one(r *bufio.Reader, w io.Writer) bool {
	line, err := r.ReadString('\n')
	if line == "stats\r\n" {
		_, err = fmt.Fprintf(w, "STAT time %d\r\nEND\r\n", time.Now().Add(s.skew).Unix())
		return err == nil
	}
	words := strings.Fields(line)
	if err != nil || len(words) < 3 || words[0] != "ms" {
		return false
	}
	n, err := strconv.Atoi(words[2])
	if err != nil {
		return false
	}
	value := make([]byte, n+2)
	if _, err := io.ReadFull(r, value); err != nil {
		return false
	}
	key, rest := words[1], strings.Join(words[3:], " ")
	if len(words) > 3 && words[3] == "b" {
		raw, err := base64.StdEncoding.DecodeString(key)
		if err != nil {
			return false
		}
		key = string(raw)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.adds++
	answer, store := "HD", true
	if _, there := s.held[key]; there && strings.HasSuffix(rest, "ME") {
		answer, store = "NS", false
	}
	if s.answer != nil {
		if other, stored := s.answer(s.adds, key); other != "" {
			answer, store = other, store && stored
		}
	}
	if store {
		s.held[key] = rest + "|" + string(value[:n])
	}
	if answer == "close" {
		return false
	}
	_, err = fmt.Fprintf(w, "%s\r\n", answer)
	return err == nil
}

func load(t *testing.T, cfg Config, all ...*records.Record) (*Loader, error) {
	t.Helper()
	cfg.Connections = 3
	if cfg.RetryTimeout == 0 {
		cfg.RetryTimeout = time.Minute
	}
	l, err := New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range all {
		if err := l.Add(r); err != nil {
			break
		}
	}
	return l, l.Close()
}

func record(key, value string) *records.Record {
	return &records.Record{Key: []byte(key), Item: unkai.Item{Value: []byte(value)}}
}

// Whatever goes wrong on the way, all is stored, and nothing that was there is touched.
func TestFaults(t *testing.T) {
	const n = 3000
	s := &shelf{held: map[string]string{"k7": "|new", "k8": "|new"}}
	var stop func()
	s.answer = func(n int, _ string) (string, bool) {
		switch {
		case n == 900:
			go stop() // for good
			return "close", true
		case n%101 == 0:
			return "SERVER_ERROR not applied: busy", false
		case n%103 == 0:
			return "SERVER_ERROR in doubt: time was up", true
		case n%107 == 0:
			return "SERVER_ERROR in doubt: time was up", false
		case n%211 == 0:
			return "close", true
		case n%223 == 0:
			return "close", false
		}
		return "", false
	}
	first, end := s.serve(t)
	stop = end
	second, _ := s.serve(t)
	var all []*records.Record
	for i := range n {
		all = append(all, record(fmt.Sprint("k", i), fmt.Sprint("value ", i)))
	}
	l, err := load(t, Config{Endpoints: []string{first, second}}, all...)
	if err != nil {
		t.Fatal(err)
	}
	s.mu.Lock() // a server may not have noticed yet that it was hung up on
	defer s.mu.Unlock()
	for i := range n {
		want := fmt.Sprint("ME|value ", i)
		if i == 7 || i == 8 {
			want = "|new"
		}
		if got := s.held[fmt.Sprint("k", i)]; got != want {
			t.Errorf("k%d: %q", i, got)
		}
	}
	// One that was there, and whose answer was lost, may count as stored.
	if c := l.Counts(); c.Total() != n || c.Existing > 2 || c.Rejected != 0 || c.Expired != 0 {
		t.Errorf("%+v", c)
	}
}

func TestRequests(t *testing.T) {
	s := &shelf{held: map[string]string{"old": "|1"}}
	s.answer = func(_ int, key string) (string, bool) {
		switch key {
		case "large":
			return "SERVER_ERROR object too large for cache", false
		case "secret":
			return "SERVER_ERROR not applied: user app may not write this key", false
		}
		return "", false
	}
	endpoint, _ := s.serve(t)
	soon := time.Now().Add(time.Hour).UnixMilli()
	with := record("a b\n", "v\r\n")
	with.Flags, with.Expiry = 7, soon
	gone, far := record("gone", "v"), record("far", "v")
	gone.Expiry, far.Expiry = 1, 9e12
	l, err := load(t, Config{Endpoints: []string{endpoint}, Overwrite: true}, with, gone, far,
		record("old", "2"), record("large", "v"), record("secret", "v"), record(strings.Repeat("k", 251), "v"), record("", "v"), record(strings.Repeat(" ", 250), "v"))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"a b\n": fmt.Sprintf("b F7 T%d|v\r\n", (soon+999)/1000), "far": "T9000000000|v", "old": "|2", strings.Repeat(" ", 250): "b|v"}
	if fmt.Sprint(s.held) != fmt.Sprint(want) {
		t.Errorf("%q", s.held)
	}
	if c := l.Counts(); c.Stored != 4 || c.Rejected != 4 || c.Expired != 1 || len(l.Rejections()) != 4 {
		t.Errorf("%+v %+v", c, l.Rejections())
	}
}

// What will not get better ends it, with the reason.
func TestGivesUp(t *testing.T) {
	for answer, want := range map[string]string{
		"ERROR":                             "does not support the command ms",
		"CLIENT_ERROR unauthenticated":      "authentication is required",
		"SERVER_ERROR not applied: no disk": "nothing could be stored for 1ms: ",
		"close":                             "nothing could be stored for 1ms: ",
	} {
		s := &shelf{held: map[string]string{}, answer: func(int, string) (string, bool) { return answer, false }}
		endpoint, _ := s.serve(t)
		if _, err := load(t, Config{Endpoints: []string{endpoint}, RetryTimeout: time.Millisecond}, record("k", "v")); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), endpoint) {
			t.Errorf("%s: %v", answer, err)
		}
	}
	_, err := New(t.Context(), Config{Endpoints: []string{"127.0.0.1:1"}, Connections: 1})
	if err == nil {
		t.Error("nobody is there")
	}
}

func TestStopped(t *testing.T) {
	s := &shelf{held: map[string]string{}, answer: func(int, string) (string, bool) { return "SERVER_ERROR not applied: busy", false }}
	endpoint, _ := s.serve(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	l, err := New(ctx, Config{Endpoints: []string{endpoint}, Connections: 2, RetryTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; err == nil; i++ {
		if i == 300 { // fewer than there is room for
			stop()
		}
		err = l.Add(record(fmt.Sprint(i), "v"))
	}
	if !errors.Is(err, context.Canceled) || !errors.Is(l.Close(), context.Canceled) {
		t.Error(err)
	}
}

// What a value is found by is stored with it where that can be, else the value alone.
func TestGivenTerms(t *testing.T) {
	r := record("k", string(terms.AppendExplicit(nil, []byte("user=joe")))+"one")
	for answer, want := range map[string]string{
		"CLIENT_ERROR bad values: LENGTH FLAGS EXPIRY TERMS": " V ME|11 0 0 8\r\nuser=joeone\r\n",
		"CLIENT_ERROR bad values: LENGTH FLAGS EXPIRY":       " V ME|3 0 0\r\none\r\n",
		"CLIENT_ERROR invalid flag":                          "ME|one",
	} {
		s := &shelf{held: map[string]string{}, answer: func(_ int, key string) (string, bool) {
			if key == "unkai-several-values" {
				return answer, false
			}
			return "HD", true
		}}
		endpoint, _ := s.serve(t)
		l, err := load(t, Config{Endpoints: []string{endpoint}}, r)
		if err != nil {
			t.Fatal(err)
		}
		if n := l.Counts(); n.Stored != 1 || s.held["k"] != strings.TrimPrefix(want, " ") {
			t.Errorf("%s: %+v, %q", answer, n, s.held)
		}
	}
}

// All values of a key are stored where that can be, else the one that get answers, and that is said.
func TestSeveralValues(t *testing.T) {
	several := func(key string) *records.Record {
		r := record(key, "one")
		r.Flags = 5
		r.Siblings = []unkai.Item{{Value: []byte("a\r\nb"), Expiry: 1893456000001}, {Value: []byte{}}}
		return r
	}
	const all = " V ME|3 5 0\r\none\r\n4 0 1893456001\r\na\r\nb\r\n0 0 0\r\n\r\n"
	for _, c := range []struct {
		name, asked, answer, held string
		several                   int64
	}{
		{"all", "CLIENT_ERROR bad values: each", "HD V3", all, 0},
		{"a strong key", "CLIENT_ERROR bad values: each", "HD V1", all, 2},
		{"an earlier release", "CLIENT_ERROR invalid flag", "HD", "F5 ME|one", 2},
	} {
		s := &shelf{held: map[string]string{}, answer: func(_ int, key string) (string, bool) {
			if key == "unkai-several-values" {
				return c.asked, false
			}
			return c.answer, true
		}}
		endpoint, _ := s.serve(t)
		l, err := load(t, Config{Endpoints: []string{endpoint}}, several("k1"), several("k2"))
		if err != nil {
			t.Fatal(err)
		}
		if n := l.Counts(); len(s.held) != 2 || s.held["k2"] != strings.TrimPrefix(c.held, " ") || n.Stored != 2 || n.WithoutSiblings != c.several {
			t.Errorf("%s: %+v, %q", c.name, n, s.held)
		}
	}
}
