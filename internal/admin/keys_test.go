package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/terms"
	"unkai/internal/memcache"
	"unkai/internal/store"
)

// doing answers operations.
type doing func(*unkai.Op) unkai.Result

func (f doing) Do(b *unkai.Batch) { b.Results = append(b.Results, f(&b.Ops[len(b.Results)])) }

// withKeys is a server whose operations end as f says, and where it listens.
func withKeys(t *testing.T, f doing) (*Server, *memcache.Server, string) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	clients := memcache.New(memcache.Config{Handler: f, Now: func() int64 { return 1 }, MaxValueLen: 1000, Log: log})
	s := New(Config{Status: always(serving()), Clients: func() *memcache.Server { return clients }, Log: log})
	addr, served := listen(t, s)
	t.Cleanup(func() {
		if err := errors.Join(s.Shutdown(context.Background()), <-served); err != nil {
			t.Error(err)
		}
	})
	return s, clients, addr
}

// askKey gives the status, the text and when to try again.
func askKey(t *testing.T, method, addr, key, host string) (code int, body, retry string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+keysPath+key, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host // "": the address
	w, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	text, err := io.ReadAll(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	return w.StatusCode, string(text), w.Header.Get("Retry-After")
}

// An operation that fails says whether it may have been applied.
func TestFailuresOfKeys(t *testing.T) {
	var res unkai.Result
	_, clients, addr := withKeys(t, func(*unkai.Op) unkai.Result { return res })
	for _, test := range []struct {
		method string
		status unkai.Status
		err    error
		code   int
		says   string
		retry  string
	}{
		{"GET", unkai.Failed, errors.New("no quorum"), 503, "no quorum\n", "1"},
		{"GET", unkai.InDoubt, errors.New("no quorum"), 503, "no quorum\n", "1"},
		{"PUT", unkai.Failed, errors.New("no quorum"), 503, "not applied: no quorum\n", "1"},
		{"PUT", unkai.InDoubt, errors.New("no answer"), 504, "in doubt: no answer\n", ""},
		{"DELETE", unkai.InDoubt, errors.New("no answer"), 504, "in doubt: no answer\n", ""},
		{"PUT", unkai.Failed, fmt.Errorf("write: %w", store.ErrFull), 507, "not applied: write: store is full\n", ""},
		{"PUT", unkai.InDoubt, fmt.Errorf("write: %w", store.ErrFull), 504, "in doubt: write: store is full\n", ""},
	} {
		res = unkai.Result{Status: test.status, Err: test.err}
		code, body, retry := askKey(t, test.method, addr, "k", "")
		if code != test.code || body != test.says || retry != test.retry {
			t.Errorf("%s, %v: %d %q, Retry-After %q", test.method, test.err, code, body, retry)
		}
	}
	if s := clients.Stats(); s.Failures != 7 || s.InDoubt != 4 {
		t.Errorf("%d failures and %d in doubt are counted", s.Failures, s.InDoubt)
	}
}

func TestHeadSaysWhatGetDoes(t *testing.T) {
	_, _, addr := withKeys(t, func(op *unkai.Op) unkai.Result {
		r := unkai.Result{Status: unkai.OK, Item: unkai.Item{CAS: 7}, Size: 5}
		if !op.NoValue {
			r.Item.Value = append(terms.AppendExplicit(nil, []byte("user=joe")), "value"...)
		}
		return r
	})
	for _, method := range []string{http.MethodGet, http.MethodHead} {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+keysPath+"k", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		w, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Body.Close(); err != nil || w.StatusCode != http.StatusOK || w.ContentLength != 5 || w.Header.Get(termsHeader) != "user=joe" {
			t.Errorf("%s: %d %v %v", method, w.StatusCode, w.Header, err)
		}
	}
}

// Who gives a name of its own to this machine reads no keys.
func TestKeysHaveTheServersNames(t *testing.T) {
	_, _, addr := withKeys(t, func(*unkai.Op) unkai.Result {
		t.Error("asked")
		return unkai.Result{Status: unkai.Miss}
	})
	if code, body, _ := askKey(t, "GET", addr, "k", "pages.example"); code != http.StatusMisdirectedRequest {
		t.Errorf("%d %s", code, body)
	}
}

// Beyond so many requests the next is refused at once, and operators still get in.
func TestTooManyRequestsForKeys(t *testing.T) {
	s, _, addr := withKeys(t, func(*unkai.Op) unkai.Result { return unkai.Result{Status: unkai.Miss} })
	s.keyRequests.Store(maxKeyRequests)
	if code, body, _ := askKey(t, "GET", addr, "k", ""); code != 503 || !strings.Contains(body, "too many") {
		t.Errorf("%d %s", code, body)
	}
	if w := ask(s, "GET", "/healthz"); w.Code != 200 {
		t.Errorf("/healthz: %d", w.Code)
	}
	s.keyRequests.Store(maxKeyRequests - 1)
	if code, body, _ := askKey(t, "GET", addr, "k", ""); code != 404 {
		t.Errorf("%d %s", code, body)
	}
}

// While nothing can be asked, that is said.
func TestKeysOfANodeThatStarts(t *testing.T) {
	s := New(Config{
		Status: always(api.Status{State: "starting"}), Clients: func() *memcache.Server { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	if w := ask(s, "GET", keysPath+"k"); w.Code != 503 || !strings.Contains(w.Body.String(), "starting") || w.Header().Get("Retry-After") == "" {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// What is taken for a list of ETags is one: written again it says the same.
func FuzzEntityTags(f *testing.F) {
	for _, text := range []string{"", "*", `"1"`, `"1", W/"2"`, `W/`, `"`, `""`, `"1" "2",`, `*, "1"`, "1", `W/"*"`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		tags, given, err := entityTags(http.Header{"If-Match": {text}}, "If-Match")
		if !given || err == nil != (len(tags) > 0) {
			t.Fatalf("%q: %q, given %v, %v", text, tags, given, err)
		}
		again, _, err := entityTags(http.Header{"If-Match": tags}, "If-Match")
		if len(tags) > 0 && (err != nil || !slices.Equal(again, tags)) {
			t.Fatalf("%q: %q, and then %q, %v", text, tags, again, err)
		}
		for _, tag := range tags {
			if unique, ok := uniqueOf(tag); ok && !strings.Contains(text, strconv.FormatUint(unique, 10)) {
				t.Fatalf("%q: %d", text, unique)
			}
		}
	})
}

// Values that stand beside each other are all told, with one ETag.
func TestSeveralValues(t *testing.T) {
	_, _, addr := withKeys(t, func(op *unkai.Op) unkai.Result {
		if !op.Siblings {
			t.Error("siblings were not asked for")
		}
		return unkai.Result{
			Status: unkai.OK, Item: unkai.Item{Value: []byte("\x00one"), CAS: 7, Flags: 3},
			Siblings: []unkai.Item{{Value: []byte("two"), CAS: 7, Expiry: 5001}},
		}
	})
	w, err := http.Get("http://" + addr + keysPath + "k")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	body, err := io.ReadAll(w.Body)
	want := `{"values":[{"value":"AG9uZQ==","flags":3},{"value":"dHdv","flags":0,"max_age":5}]}`
	if err != nil || w.StatusCode != http.StatusMultipleChoices || string(body) != want || w.Header.Get("ETag") != `"7"` {
		t.Errorf("%d %s %s %v", w.StatusCode, w.Header, body, err)
	}
}
