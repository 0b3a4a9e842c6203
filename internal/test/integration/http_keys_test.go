package integration_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/node"
)

func TestKeysOverHTTP(t *testing.T) {
	n := start(t, testConfig(t, node.StoreMemory))
	first := keyRequest{method: "PUT", path: "k", header: "Unkai-Flags: 7\nUnkai-Max-Age: 1000", body: "one", code: 204, wantBody: "="}.do(t, n).Get("ETag")
	if got := sendCommands(t, n, "gets k\r\n", "END"); got != fmt.Sprintf("VALUE k 7 3 %s\r\none\r\nEND\r\n", strings.Trim(first, `"`)) {
		t.Errorf("got ETag %s, but gets returned %q", first, got)
	}
	value := "ETag: " + first + "\nUnkai-Flags: 7\nContent-Length: 3\nContent-Type: application/octet-stream\n" +
		"Content-Disposition: attachment\nX-Content-Type-Options: nosniff\nContent-Security-Policy: default-src 'none'; sandbox"
	left := keyRequest{method: "GET", path: "k", code: 200, wantBody: "=one", wantHeader: value}.do(t, n).Get("Unkai-Max-Age")
	if seconds, err := strconv.Atoi(left); err != nil || seconds > 1000 || seconds < 1000-int(testTimeout.Seconds()) {
		t.Errorf("got TTL %q, want almost 1000", left)
	}
	for _, q := range []keyRequest{
		{method: "HEAD", path: "k", code: 200, wantBody: "=", wantHeader: value},
		{method: "GET", path: "k", header: "If-None-Match: " + first, code: 304, wantBody: "=", wantHeader: "ETag: " + first},
		{method: "GET", path: "k", header: `If-None-Match: "1", W/` + first, code: 304, wantBody: "="},
		{method: "GET", path: "k", header: "If-None-Match: *", code: 304, wantBody: "="},
		{method: "GET", path: "k", header: `If-None-Match: "1"`, code: 200, wantBody: "=one"},
		{method: "GET", path: "k", header: "If-Match: " + first, code: 200, wantBody: "=one"},
		{method: "GET", path: "k", header: `If-Match: "1"`, code: 412},
		{method: "GET", path: "none", code: 404, wantBody: "no such key"},
		{method: "HEAD", path: "none", code: 404, wantBody: "="},
		{method: "GET", path: "none", header: "If-Match: *", code: 404},

		{method: "PUT", path: "k", header: `If-Match: "1"`, body: "x", code: 412, wantBody: "another ETag"},
		{method: "PUT", path: "k", header: `If-Match: W/"1"`, body: "x", code: 412},
		{method: "PUT", path: "k", header: `If-Match: "0` + first[1:], body: "x", code: 412},
		{method: "PUT", path: "k", header: "If-Match: " + strings.Trim(first, `"`), body: "x", code: 400, wantBody: "quotes"},
		{method: "PUT", path: "k", header: "If-Match: ", body: "x", code: 400},
		{method: "PUT", path: "k", header: `If-Match: "1", "2"`, body: "x", code: 412},
		{method: "PUT", path: "k", header: "If-None-Match: *", body: "x", code: 412, wantBody: "exists"},
		{method: "PUT", path: "k", header: "If-None-Match: " + first, body: "x", code: 412},
		{method: "PUT", path: "none", header: "If-Match: " + first, body: "x", code: 412, wantBody: "no such key"},
		{method: "PUT", path: "none", header: "If-Match: *", body: "x", code: 412, wantBody: "no such key"},
		{method: "PUT", path: "k", header: "Unkai-Flags: 4294967296", body: "x", code: 400, wantBody: "Unkai-Flags"},
		{method: "PUT", path: "k", header: "Unkai-Max-Age: 0", body: "x", code: 400, wantBody: "no TTL"},
		{method: "PUT", path: "k", header: "Content-Range: bytes 0-0/3", body: "x", code: 400},
		{method: "PUT", path: "k", header: "Content-Encoding: gzip", body: "x", code: 415},
		{method: "DELETE", path: "k", header: `If-Match: "1"`, code: 412},
		{method: "DELETE", path: "none", header: "If-Match: *", code: 404},
		{method: "DELETE", path: "none", code: 404},
		{method: "POST", path: "k", body: "x", code: 405, wantHeader: "Allow: GET, HEAD, PUT, DELETE"},
		{method: "GET", path: "k?x=y", code: 400, wantBody: "%3F"},
		{method: "GET", path: "", code: 400, wantBody: "1 to 250 bytes"},
		{method: "PUT", path: strings.Repeat("x", 251), body: "x", code: 400, wantBody: "1 to 250 bytes"},

		// Browsers send these headers to identify the requesting page.
		{method: "GET", path: "k", header: "Sec-Fetch-Site: cross-site", code: 403},
		{method: "GET", path: "k", header: "Sec-Fetch-Site: same-origin", code: 403},
		{method: "PUT", path: "k", header: "Origin: http://localhost", body: "x", code: 403},
		{method: "DELETE", path: "k", header: "Origin: null", code: 403},
		{method: "GET", path: "k", header: "Sec-Fetch-Site: none", code: 200, wantBody: "=one"},

		{method: "GET", path: "k", code: 200, wantBody: "=one", wantHeader: value},
	} {
		q.do(t, n)
	}

	second := keyRequest{method: "PUT", path: "k", header: `If-Match: "1", W/` + first, body: "two", code: 204}.do(t, n).Get("ETag")
	for _, q := range []keyRequest{
		{method: "GET", path: "k", code: 200, wantBody: "=two", wantHeader: "ETag: " + second + "\nUnkai-Flags: 0\nUnkai-Max-Age:"},
		{method: "PUT", path: "k", header: "If-Match: " + first, body: "x", code: 412},
		{method: "PUT", path: "k", header: "If-Match: *", body: "", code: 204},
		{method: "GET", path: "k", code: 200, wantBody: "="},
		{method: "DELETE", path: "k", header: "If-Match: " + second, code: 412},
		{method: "DELETE", path: "k", code: 204, wantHeader: "ETag:"},
		{method: "PUT", path: "k", header: "If-None-Match: *", body: "new", code: 201},
		{method: "DELETE", path: "k", header: "If-Match: *", code: 204},
		{method: "GET", path: "k", code: 404},
	} {
		q.do(t, n)
	}
}

// A key may contain any bytes, including those that are special in a URL path.
func TestKeysAreAnyBytes(t *testing.T) {
	n := start(t, testConfig(t, node.StoreMemory))
	every := make([]byte, 186) // The longest key that the meta protocol can encode
	for i := range every {
		every[i] = byte(i * 11)
	}
	for _, key := range []string{
		"a/b", "/", "//", "a//b/", ".", "..", "../status", "a/../../b", "a b", "a+b", "a%2Fb", "100%", "a?b#c", "ключ", "a;b=c&d", "\x00\xff\r\n", string(every),
	} {
		for _, path := range []string{url.PathEscape(key), strings.ToLower(fmt.Sprintf("%%%X", key[:1])) + url.PathEscape(key[1:])} {
			keyRequest{method: "PUT", path: path, body: path, code: 204}.do(t, n)
			keyRequest{method: "GET", path: path, code: 200, wantBody: "=" + path}.do(t, n)
			got := sendCommands(t, n, "mg "+base64.StdEncoding.EncodeToString([]byte(key))+" b v\r\n", path)
			if want := fmt.Sprintf("VA %d\r\n%s\r\n", len(path), path); got != want {
				t.Errorf("%q by memcached's protocol: %q, want %q", key, got, want)
			}
		}
	}
	long := strings.Repeat("/", 250)
	keyRequest{method: "PUT", path: long, body: "x", code: 204}.do(t, n)
	if got := sendCommands(t, n, "get "+long+"\r\n", "END"); !strings.Contains(got, "\r\nx\r\n") {
		t.Errorf("%q", got)
	}
}

// A value may have any length up to the limit, with or without Content-Length.
func TestLongValuesOverHTTP(t *testing.T) {
	c := testConfig(t, node.StoreMemory)
	c.MaxValue = 5 << 20
	n := start(t, c)
	put := func(body io.Reader, contentLength int64) (int, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), "PUT", "http://"+n.HTTPAddr().String()+"/v1/keys/long", body)
		if err != nil {
			t.Fatal(err)
		}
		r.ContentLength = contentLength
		w, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = w.Body.Close() }()
		text, err := io.ReadAll(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		return w.StatusCode, string(text)
	}
	for _, size := range []int{1, 16 << 10, 1 << 20, 1<<20 + 1, 5 << 20} {
		value := bytes.Repeat([]byte{byte(size), 1, 2}, size/3+1)[:size]
		for _, contentLength := range []int64{int64(size), -1} {
			if code, text := put(bytes.NewReader(value), contentLength); code != 204 {
				t.Fatalf("%d bytes: %d %s", size, code, text)
			}
			keyRequest{method: "GET", path: "long", code: 200, wantBody: "=" + string(value)}.do(t, n)
			keyRequest{method: "HEAD", path: "long", code: 200, wantHeader: fmt.Sprint("Content-Length: ", size)}.do(t, n)
		}
	}
	for _, contentLength := range []int64{5<<20 + 1, -1} {
		if code, text := put(bytes.NewReader(make([]byte, 5<<20+1)), contentLength); code != 413 || !strings.Contains(text, "5242880 bytes") {
			t.Errorf("too long: %d %s", code, text)
		}
	}
	keyRequest{method: "HEAD", path: "long", code: 200, wantHeader: "Content-Length: 5242880"}.do(t, n)
	if got := sendCommands(t, n, "stats\r\n", "END"); !strings.Contains(got, "STAT store_too_large 2\r\n") || !strings.Contains(got, "STAT cmd_set 10\r\n") {
		t.Errorf("not counted: %s", got)
	}
}

// The server handles unusual HTTP clients, and never stores a truncated body.
func TestUnusualHTTPRequests(t *testing.T) {
	n := start(t, testConfig(t, node.StoreMemory))
	for _, test := range []struct {
		sent      string
		code      string
		wantValue string // The key's value after the request
	}{
		{"PUT /v1/keys/k HTTP/1.0\r\nContent-Length: 3\r\n\r\none", "204", "one"},
		{"PUT /v1/keys/k HTTP/1.0\r\n\r\ntwo", "411", "one"},
		{"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\ntwo", "400", "one"},
		{"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n", "400", "one"},
		{"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\ntransfer-encoding: Chunked\r\n\r\n2;x=y\r\ntw\r\n1\r\no\r\n0\r\n\r\n", "204", "two"},
		{"PUT http://localhost/v1/keys/%6b HTTP/1.1\r\nHost: localhost\r\ncontent-length: 1\r\n\r\n3", "204", "3"},
		{"GET /v1/keys/%zz HTTP/1.1\r\nHost: localhost\r\n\r\n", "400", "3"},
		{"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\n\r\n", "204", ""},
	} {
		c, err := net.Dial("tcp", n.HTTPAddr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.WriteString(c, test.sent)
		if err := errors.Join(err, c.(*net.TCPConn).CloseWrite(), c.SetDeadline(time.Now().Add(testTimeout))); err != nil {
			t.Fatal(err)
		}
		resp, err := io.ReadAll(c)
		_ = c.Close()
		if err != nil || len(resp) < 12 || string(resp[9:12]) != test.code {
			t.Errorf("%q: %v, %q, want %s", test.sent, err, resp, test.code)
		}
		keyRequest{method: "GET", path: "k", code: 200, wantBody: "=" + test.wantValue}.do(t, n)
	}
}

// Concurrent updates by If-Match and by incr lose no increments.
func TestConcurrentIncrementsOverHTTP(t *testing.T) {
	n := start(t, testConfig(t, node.StoreMemory))
	sendCommands(t, n, "set n 0 0 1\r\n0\r\n", "STORED")
	at := "http://" + n.HTTPAddr().String() + "/v1/keys/n"
	send := func(method, tag, body string) (code int, etag, value string, err error) {
		r, err := http.NewRequestWithContext(t.Context(), method, at, strings.NewReader(body))
		if err != nil {
			return 0, "", "", err
		}
		if tag != "" {
			r.Header.Set("If-Match", tag)
		}
		w, err := http.DefaultClient.Do(r)
		if err != nil {
			return 0, "", "", err
		}
		defer func() { _ = w.Body.Close() }()
		text, err := io.ReadAll(w.Body)
		return w.StatusCode, w.Header.Get("ETag"), string(text), err
	}
	const writers, each = 4, 25
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			for done := 0; done < each; {
				_, tag, value, err := send("GET", "", "")
				count, parseErr := strconv.Atoi(strings.TrimSpace(value))
				if err := errors.Join(err, parseErr); err != nil {
					t.Error(err)
					return
				}
				switch code, _, text, err := send("PUT", tag, strconv.Itoa(count+1)); {
				case code == 204:
					done++
				case code != 412:
					t.Errorf("%d %s %v", code, text, err)
					return
				}
			}
		})
	}
	for range each {
		sendCommands(t, n, "incr n 1\r\n", "")
	}
	all.Wait()
	if _, _, value, err := send("GET", "", ""); err != nil || strings.TrimSpace(value) != strconv.Itoa((writers+1)*each) {
		t.Errorf("%q, want %d; %v", value, (writers+1)*each, err)
	}
}
