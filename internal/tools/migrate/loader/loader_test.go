package loader

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/migrate/records"
)

// fakeCluster is the state shared by a set of fake servers.
type fakeCluster struct {
	mu       sync.Mutex
	items    map[string]string // Maps a key to "FLAGS|VALUE"
	requests int
	isUnkai  bool
	skew     time.Duration // Offset of the servers' clock
	// override can replace the response to the nth request; stored is whether the item is stored
	// anyway. The response "close" closes the connection.
	override func(n int, key string) (line string, stored bool)
}

func (s *fakeCluster) startServer(t *testing.T) (endpoint string, stop func()) {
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
				for r := bufio.NewReader(c); s.handleRequest(r, c); {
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

func (s *fakeCluster) handleRequest(r *bufio.Reader, w io.Writer) bool {
	line, err := r.ReadString('\n')
	if line == "stats namespaces\r\n" {
		_, err = io.WriteString(w, "END\r\n")
		return err == nil
	}
	if line == "stats\r\n" {
		if s.isUnkai {
			_, _ = io.WriteString(w, "STAT unkai_version 0.9.0\r\n") // The next write reports an error
		}
		_, err = fmt.Fprintf(w, "STAT time %d\r\nEND\r\n", time.Now().Add(s.skew).Unix())
		return err == nil
	}
	if line == "extensions on\r\n" {
		_, err = io.WriteString(w, "ERROR\r\n")
		return err == nil
	}
	// Sort the flags, and drop those that do not affect what is stored.
	words := strings.Fields(line)
	if len(words) > 3 {
		hasValues := slices.Contains(words[3:], "V")
		flags := slices.DeleteFunc(words[3:], func(f string) bool { return f == "c" || f == "F0" || hasValues && f[0] == 'F' })
		slices.SortFunc(flags, func(a, b string) int { return strings.IndexByte("bVFTM", a[0]) - strings.IndexByte("bVFTM", b[0]) })
		words = words[:3+len(flags)]
	}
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
	s.requests++
	response, store := "HD", true
	if _, exists := s.items[key]; exists && strings.HasSuffix(rest, "ME") {
		response, store = "NS", false
	}
	if s.override != nil {
		if other, stored := s.override(s.requests, key); other != "" {
			response, store = other, store && stored
		}
	}
	if store {
		s.items[key] = rest + "|" + string(value[:n])
	}
	if response == "close" {
		return false
	}
	_, err = fmt.Fprintf(w, "%s\r\n", response)
	return err == nil
}

func loadRecords(t *testing.T, cfg Config, recs ...*records.Record) (*Loader, error) {
	t.Helper()
	cfg.Connections = 3
	if cfg.RetryTimeout == 0 {
		cfg.RetryTimeout = time.Minute
	}
	l, err := New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range recs {
		if err := l.Add(r); err != nil {
			break
		}
	}
	return l, l.Close()
}

func newRecord(key, value string) *records.Record {
	return &records.Record{Key: []byte(key), Value: []byte(value)}
}

// Despite errors and disconnects, every record is stored and existing keys are unchanged.
func TestLoaderRetriesAfterFaults(t *testing.T) {
	const n = 3000
	s := &fakeCluster{items: map[string]string{"k7": "|new", "k8": "|new"}}
	var stop func()
	s.override = func(n int, _ string) (string, bool) {
		switch {
		case n == 900:
			go stop() // The first server stays down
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
	first, end := s.startServer(t)
	stop = end
	second, _ := s.startServer(t)
	var recs []*records.Record
	for i := range n {
		recs = append(recs, newRecord(fmt.Sprint("k", i), fmt.Sprint("value ", i)))
	}
	l, err := loadRecords(t, Config{Endpoints: []string{first, second}}, recs...)
	if err != nil {
		t.Fatal(err)
	}
	s.mu.Lock() // A server may still be handling a closed connection
	defer s.mu.Unlock()
	for i := range n {
		want := fmt.Sprint("ME|value ", i)
		if i == 7 || i == 8 {
			want = "|new"
		}
		if got := s.items[fmt.Sprint("k", i)]; got != want {
			t.Errorf("k%d: %q", i, got)
		}
	}
	// An existing key can be counted as stored if its response was lost.
	if c := l.Counts(); c.Total() != n || c.Existing > 2 || c.Rejected != 0 || c.Expired != 0 {
		t.Errorf("%+v", c)
	}
}

func TestLoaderEncodesRequestsAndCountsRejections(t *testing.T) {
	s := &fakeCluster{items: map[string]string{"old": "|1"}}
	s.override = func(_ int, key string) (string, bool) {
		switch key {
		case "large":
			return "SERVER_ERROR object too large for cache", false
		case "secret":
			return "SERVER_ERROR not applied: user app may not write this key", false
		}
		return "", false
	}
	endpoint, _ := s.startServer(t)
	soon := time.Now().Add(time.Hour).UnixMilli()
	withFlags := newRecord("a b\n", "v\r\n")
	withFlags.Flags, withFlags.Expiry = 7, soon
	expired, far := newRecord("gone", "v"), newRecord("far", "v")
	expired.Expiry, far.Expiry = 1, 9e12
	l, err := loadRecords(t, Config{Endpoints: []string{endpoint}, Overwrite: true}, withFlags, expired, far,
		newRecord("old", "2"), newRecord("large", "v"), newRecord("secret", "v"), newRecord(strings.Repeat("k", 251), "v"), newRecord("", "v"), newRecord(strings.Repeat(" ", 250), "v"))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"a b\n": fmt.Sprintf("b F7 T%d|v\r\n", (soon+999)/1000), "far": "T9000000000|v", "old": "|2", strings.Repeat(" ", 250): "b|v"}
	if fmt.Sprint(s.items) != fmt.Sprint(want) {
		t.Errorf("%q", s.items)
	}
	if c := l.Counts(); c.Stored != 4 || c.Rejected != 4 || c.Expired != 1 || len(l.Rejections()) != 4 {
		t.Errorf("%+v %+v", c, l.Rejections())
	}
}

func TestLoaderFailsOnPermanentErrors(t *testing.T) {
	for response, want := range map[string]string{
		"ERROR":                             "does not support the command ms",
		"CLIENT_ERROR unauthenticated":      "authentication is required",
		"SERVER_ERROR not applied: no disk": "nothing could be stored for 1ms: ",
		"BOGUS":                             "unexpected reply",
		"close":                             "nothing could be stored for 1ms: ",
	} {
		s := &fakeCluster{items: map[string]string{}, override: func(int, string) (string, bool) { return response, false }}
		endpoint, _ := s.startServer(t)
		if _, err := loadRecords(t, Config{Endpoints: []string{endpoint}, RetryTimeout: time.Millisecond}, newRecord("k", "v")); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), endpoint) {
			t.Errorf("%s: %v", response, err)
		}
	}
	_, err := New(t.Context(), Config{Endpoints: []string{testenv.RefusingAddr(t)}, Connections: 1})
	if err == nil {
		t.Error("New succeeded without a reachable endpoint")
	}
}

func TestLoaderStopsWhenCanceled(t *testing.T) {
	s := &fakeCluster{items: map[string]string{}, override: func(int, string) (string, bool) { return "SERVER_ERROR not applied: busy", false }}
	endpoint, _ := s.startServer(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	l, err := New(ctx, Config{Endpoints: []string{endpoint}, Connections: 2, RetryTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; err == nil; i++ {
		if i == 300 { // Before the queues are full
			stop()
		}
		err = l.Add(newRecord(fmt.Sprint(i), "v"))
	}
	if !errors.Is(err, context.Canceled) || !errors.Is(l.Close(), context.Canceled) {
		t.Error(err)
	}
}

func TestTermsAreStoredIfSupported(t *testing.T) {
	r := newRecord("k", string(terms.AppendExplicit(nil, []byte("user=joe")))+"one")
	for isUnkai, want := range map[bool]string{true: " V ME|11 0 0 8\r\nuser=joeone\r\n", false: "ME|one"} {
		s := &fakeCluster{items: map[string]string{}, isUnkai: isUnkai}
		s.override = func(int, string) (string, bool) { return "HD", true }
		endpoint, _ := s.startServer(t)
		l, err := loadRecords(t, Config{Endpoints: []string{endpoint}}, r)
		if err != nil {
			t.Fatal(err)
		}
		if n := l.Counts(); n.Stored != 1 || s.items["k"] != strings.TrimPrefix(want, " ") {
			t.Errorf("Unkai is %t: %+v, %q", isUnkai, n, s.items)
		}
	}
}

// If the server cannot store siblings, the Loader stores the primary value and counts the record as
// incomplete.
func TestSiblingsAreStoredIfSupported(t *testing.T) {
	withSiblings := func(key string) *records.Record {
		r := newRecord(key, "one")
		r.Flags = 5
		r.Siblings = []kv.Item{{Value: []byte("a\r\nb"), Expiry: 1893456000001}, {Value: []byte{}}}
		return r
	}
	const all = " V ME|3 5 0\r\none\r\n4 0 1893456001\r\na\r\nb\r\n0 0 0\r\n\r\n"
	for _, c := range []struct {
		name, response, stored string
		withoutSiblings        int64
	}{
		{"all", "HD V3", all, 0},
		{"a strong key", "HD V1", all, 2},
		{"memcached", "HD", "F5 ME|one", 2},
	} {
		s := &fakeCluster{items: map[string]string{}, isUnkai: c.name != "memcached"}
		s.override = func(int, string) (string, bool) { return c.response, true }
		endpoint, _ := s.startServer(t)
		l, err := loadRecords(t, Config{Endpoints: []string{endpoint}}, withSiblings("k1"), withSiblings("k2"))
		if err != nil {
			t.Fatal(err)
		}
		if n := l.Counts(); len(s.items) != 2 || s.items["k2"] != strings.TrimPrefix(c.stored, " ") || n.Stored != 2 || n.WithoutSiblings != c.withoutSiblings {
			t.Errorf("%s: %+v, %q", c.name, n, s.items)
		}
	}
}

// Only the response to the write that stored a record says whether its siblings were kept.
func TestUnconfirmedSiblingsAreReported(t *testing.T) {
	attempts := 0
	s := &fakeCluster{items: map[string]string{}, isUnkai: true, override: func(int, string) (string, bool) {
		if attempts++; attempts == 1 {
			return "close", true
		}
		return "", true
	}}
	endpoint, _ := s.startServer(t)
	r := newRecord("k", "one")
	r.Siblings = []kv.Item{{Value: []byte("two")}}
	l, err := loadRecords(t, Config{Endpoints: []string{endpoint}}, r)
	if err != nil {
		t.Fatal(err)
	}
	if n := l.Counts(); n.Rejected+n.WithoutSiblings+n.WithoutTerms != 1 {
		t.Errorf("got %+v, want one incomplete record", n)
	}
}
