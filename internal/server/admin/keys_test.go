package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
	"unkai/internal/store"
	"unkai/internal/test/frontendtest"
)

// opHandler adapts a function to the batch handler interface.
type opHandler func(*kv.Op) kv.Result

func (f opHandler) Do(b *kv.Batch) { b.Results = append(b.Results, f(&b.Ops[len(b.Results)])) }

// startKeyServer starts a server whose operations f handles. The last result is its address.
func startKeyServer(t *testing.T, f opHandler) (*Server, *frontend.Server, string) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	clients := frontendtest.New(frontend.Config{
		Handler: f, Now: func() int64 { return 1 }, MaxValueLen: 1000, Log: log,
	})
	s := New(Config{Status: fixedStatus(servingStatus()), Clients: func() *frontend.Server { return clients }, Log: log})
	addr, served := startServing(t, s)
	t.Cleanup(func() {
		if err := errors.Join(s.Shutdown(context.Background()), <-served); err != nil {
			t.Error(err)
		}
	})
	return s, clients, addr
}

// requestKey returns the status code, the body and the Retry-After header.
func requestKey(t *testing.T, method, addr, key, host string) (code int, body, retry string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+keysPath+key, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host // Empty means the address in the URL.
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

func TestKeyErrorsReportWhetherApplied(t *testing.T) {
	var res kv.Result
	_, clients, addr := startKeyServer(t, func(*kv.Op) kv.Result { return res })
	for _, test := range []struct {
		method   string
		status   kv.Status
		err      error
		code     int
		wantBody string
		retry    string
	}{
		{"GET", kv.Failed, errors.New("no quorum"), 503, "no quorum\n", "1"},
		{"GET", kv.InDoubt, errors.New("no quorum"), 503, "no quorum\n", "1"},
		{"PUT", kv.Failed, errors.New("no quorum"), 503, "not applied: no quorum\n", "1"},
		{"PUT", kv.InDoubt, errors.New("no answer"), 504, "in doubt: no answer\n", ""},
		{"DELETE", kv.InDoubt, errors.New("no answer"), 504, "in doubt: no answer\n", ""},
		{"PUT", kv.Failed, fmt.Errorf("write: %w", store.ErrFull), 507, "not applied: write: store is full\n", ""},
		{"PUT", kv.InDoubt, fmt.Errorf("write: %w", store.ErrFull), 504, "in doubt: write: store is full\n", ""},
	} {
		res = kv.Result{Status: test.status, Err: test.err}
		code, body, retry := requestKey(t, test.method, addr, "k", "")
		if code != test.code || body != test.wantBody || retry != test.retry {
			t.Errorf("%s, %v: %d %q, Retry-After %q", test.method, test.err, code, body, retry)
		}
	}
	if s := frontendtest.ReadStats(clients); s.Failures != 7 || s.InDoubt != 4 {
		t.Errorf("%d failures and %d in doubt are counted", s.Failures, s.InDoubt)
	}
}

func TestHeadMatchesGet(t *testing.T) {
	_, _, addr := startKeyServer(t, func(op *kv.Op) kv.Result {
		r := kv.Result{Status: kv.OK, Item: kv.Item{CAS: 7}, Size: 5}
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

// A DNS rebinding request cannot read keys.
func TestKeyRoutesCheckHost(t *testing.T) {
	_, _, addr := startKeyServer(t, func(*kv.Op) kv.Result {
		t.Error("the request reached the handler")
		return kv.Result{Status: kv.Miss}
	})
	if code, body, _ := requestKey(t, "GET", addr, "k", "pages.example"); code != http.StatusMisdirectedRequest {
		t.Errorf("%d %s", code, body)
	}
}

// Key requests beyond the limit are rejected immediately, and other routes stay available.
func TestTooManyRequestsForKeys(t *testing.T) {
	s, _, addr := startKeyServer(t, func(*kv.Op) kv.Result { return kv.Result{Status: kv.Miss} })
	s.keyRequests.Store(maxKeyRequests)
	if code, body, _ := requestKey(t, "GET", addr, "k", ""); code != 503 || !strings.Contains(body, "too many") {
		t.Errorf("%d %s", code, body)
	}
	if w := doRequest(s, "GET", "/healthz"); w.Code != 200 {
		t.Errorf("/healthz: %d", w.Code)
	}
	s.keyRequests.Store(maxKeyRequests - 1)
	if code, body, _ := requestKey(t, "GET", addr, "k", ""); code != 404 {
		t.Errorf("%d %s", code, body)
	}
}

func TestKeysAreUnavailableWhileStarting(t *testing.T) {
	s := New(Config{
		Status: fixedStatus(api.Status{State: "starting"}), Clients: func() *frontend.Server { return nil }, Log: slog.New(slog.DiscardHandler),
	})
	if w := doRequest(s, "GET", keysPath+"k"); w.Code != 503 || !strings.Contains(w.Body.String(), "starting") || w.Header().Get("Retry-After") == "" {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// A parsed list of ETags survives a round trip.
func FuzzEntityTags(f *testing.F) {
	for _, text := range []string{"", "*", `"1"`, `"1", W/"2"`, `W/`, `"`, `""`, `"1" "2",`, `*, "1"`, "1", `W/"*"`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		tags, present, err := parseETagList(http.Header{"If-Match": {text}}, "If-Match")
		if !present || err == nil != (len(tags) > 0) {
			t.Fatalf("%q: %q, given %v, %v", text, tags, present, err)
		}
		again, _, err := parseETagList(http.Header{"If-Match": tags}, "If-Match")
		if len(tags) > 0 && (err != nil || !slices.Equal(again, tags)) {
			t.Fatalf("%q: %q, and then %q, %v", text, tags, again, err)
		}
		for _, tag := range tags {
			if unique, ok := parseETag(tag); ok && !strings.Contains(text, strconv.FormatUint(unique, 10)) {
				t.Fatalf("%q: %d", text, unique)
			}
		}
	})
}

// All siblings are returned, with one ETag.
func TestGetReturnsSiblings(t *testing.T) {
	_, _, addr := startKeyServer(t, func(op *kv.Op) kv.Result {
		if !op.Siblings {
			t.Error("the operation does not request siblings")
		}
		return kv.Result{
			Status: kv.OK, Item: kv.Item{Value: []byte("\x00one"), CAS: 7, Flags: 3},
			Siblings: []kv.Item{{Value: []byte("two"), CAS: 7, Expiry: 5001}},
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

// Each of these headers would otherwise store a key that never expires.
func TestPutRejectsMisspelledHeaders(t *testing.T) {
	for name, value := range map[string]string{"Unkai-TTL": "60", "Unkai-MaxAge": "60", maxAgeHeader: ""} {
		r := httptest.NewRequest("PUT", keysPath+"k", strings.NewReader("v"))
		r.Header.Set(name, value)
		if err := parsePutHeaders(r, new(kv.Op)); err == nil || !strings.Contains(err.Error(), maxAgeHeader) {
			t.Errorf("%s: %q: got the error %v", name, value, err)
		}
	}
}
