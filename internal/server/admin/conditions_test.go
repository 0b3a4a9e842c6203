package admin

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

func TestConditionalRequests(t *testing.T) {
	// Every request finds "k" at version 7, and no other key.
	s, _, _ := startKeyServer(t, func(op *kv.Op) kv.Result {
		out, _ := command.Env{Now: 1, CAS: 8, MaxValueLen: 1000}.Apply(map[string]kv.Item{"k": {CAS: 7}}[string(op.Key)], op, nil)
		return out.Result
	})
	for _, test := range []struct {
		method, key, match, noneMatch string
		want                          int
	}{
		{"GET", "none", `"7"`, "", 404},
		{"GET", "k", `"6", "7"`, "", 200},
		{"GET", "k", `"6"`, "", 412},
		{"GET", "k", "", `"7-gzip"`, 304},
		{"DELETE", "none", `"7"`, "", 404},
		{"DELETE", "none", `"6", "7"`, "", 404},
		{"DELETE", "none", `"other"`, "", 404},
		{"DELETE", "k", `"6", "7"`, "", 204},
		{"DELETE", "k", `"other"`, "", 412},
		{"DELETE", "k", "", "*", 412},
		{"DELETE", "k", "", `"6"`, 204},
		{"PUT", "none", `"7"`, "", 412},
		{"PUT", "none", `"6", "7"`, "", 412},
		{"PUT", "none", "", `"7"`, 201},
		{"PUT", "k", `, "6", "7"`, "", 204},
		{"PUT", "k", `"5", "6"`, "", 412},
		{"PUT", "k", "", `"6", "7"`, 412},
		{"PUT", "k", "*", `"6"`, 204},
		{"PUT", "k", `W/"7"`, "", 204},
		{"PUT", "k", `"7-gzip"`, "", 204},
		{"PUT", "k", `W/"6"`, "", 412},
		{"PUT", "k", `"7-other"`, "", 412},
	} {
		var header []string
		if test.match != "" {
			header = append(header, "If-Match", test.match)
		}
		if test.noneMatch != "" {
			header = append(header, "If-None-Match", test.noneMatch)
		}
		w := sendRequest(s, test.method, keysPath+test.key, "v", header...)
		if h := w.Header(); w.Code != test.want || h.Get("Unkai-Version") != h.Get("ETag") || !strings.Contains(h.Get("Cache-Control"), "no-transform") {
			t.Errorf("%+v: %d %v %s", test, w.Code, h, w.Body)
		}
	}
}

// A write that lands between the read and the write of a list condition is not overwritten.
func TestListConditionIsAtomic(t *testing.T) {
	version := uint64(6)
	s, _, _ := startKeyServer(t, func(op *kv.Op) kv.Result {
		version++
		out, _ := command.Env{Now: 1, CAS: 99, MaxValueLen: 1000}.Apply(kv.Item{CAS: version}, op, nil)
		return out.Result
	})
	if w := sendRequest(s, "PUT", keysPath+"k", "v", "If-Match", `"6", "7"`); w.Code != http.StatusPreconditionFailed {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestOversizedPutIsRejectedBeforeItsBody(t *testing.T) {
	_, _, addr := startKeyServer(t, func(*kv.Op) kv.Result { return kv.Result{Status: kv.OK} })
	for _, length := range []int64{1001, 10 << 30} {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		if err := c.SetDeadline(time.Now().Add(frontend.TransferTimeout(0) / 2)); err != nil {
			t.Fatal(err)
		}
		if _, err := fmt.Fprintf(c, "PUT %sk HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", keysPath, length); err != nil {
			t.Fatal(err)
		}
		w, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(w.Body); err != nil || w.StatusCode != http.StatusRequestEntityTooLarge || w.Body.Close() != nil {
			t.Errorf("%d bytes: %s, %v", length, w.Status, err)
		}
	}
}

// oneKey lists a single key.
type oneKey string

func (k oneKey) ListPage(context.Context, *kv.List) (kv.Page, error) {
	return kv.Page{Keys: []kv.Listed{{Key: []byte(k)}}, Done: true}, nil
}

func (k oneKey) EstimateCount(context.Context, [][]byte) (kv.Count, error) {
	return kv.Count{}, fmt.Errorf("cannot count %s", string(k))
}

func TestControlCharactersAreEscaped(t *testing.T) {
	s, _, _ := startKeyServer(t, func(*kv.Op) kv.Result {
		return kv.Result{Status: kv.OK, Item: kv.Item{CAS: 7, Value: terms.AppendExplicit(nil, []byte("a=x\u009b\\,b=\"\u009b\",c=1"))}}
	})
	if got, want := sendRequest(s, "GET", keysPath+"k", "").Header().Get(termsHeader), `a="x\u009b\\", b="\u009b", c=1`; got != want {
		t.Errorf("terms %q, want %q", got, want)
	}
	lister := frontendtest.New(frontend.Config{Now: func() int64 { return 1 }, Lister: oneKey("k\u009b")})
	s.cfg.Clients = func() *frontend.Server { return lister }
	for _, path := range []string{"/v1/keys", "/v1/keys?count=true"} {
		if got := sendRequest(s, "GET", path, "").Body.String(); !strings.Contains(got, `k\u009b`) {
			t.Errorf("%s: %q", path, got)
		}
	}
	if got := namespaceLabel("k\u009b"); got != `"k\u009b"` || got == namespaceLabel(got) {
		t.Errorf("label %q", got)
	}
}
