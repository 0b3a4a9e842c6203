package admin

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/terms"
)

// Headers of an item, in requests and answers.
const (
	flagsHeader   = "Unkai-Flags"   // memcached's client flags
	maxAgeHeader  = "Unkai-Max-Age" // seconds until it expires
	termsHeader   = "Unkai-Terms"   // index terms in addition to the fields of its JSON
	versionHeader = "Unkai-Version" // the ETag, which proxies may rewrite
)

// maxMaxAge is more seconds than any clock will count.
const maxMaxAge = 1 << 40

func bad(format string, args ...any) error {
	return refusal{api.CodeBadRequest, fmt.Sprintf(format, args...)}
}

// notFromPages refuses what a page in a browser asks for.
func notFromPages(r *http.Request) error {
	site := r.Header.Get("Sec-Fetch-Site")
	if r.Header.Get("Origin") != "" || site != "" && site != "none" { // none: somebody has typed the address
		return refusal{api.CodeBrowserRequest, "requests from web pages are not allowed on this route"}
	}
	return nil
}

// operation is what a request asks for, but for the value. Its expiry counts from 0.
func operation(r *http.Request, key string, maxKey int) (op unkai.Op, err error) {
	if err := notFromPages(r); err != nil {
		return op, err
	}
	switch {
	case r.URL.RawQuery != "" || r.URL.ForceQuery:
		return op, bad("this route takes no query string; if ? is part of the key, write it as %%3F")
	case key == "" || len(key) > maxKey:
		return op, bad("a key must have 1 to %d bytes, not %d", maxKey, len(key))
	}
	op.Key = []byte(key)
	switch r.Method {
	case http.MethodPut:
		op.Kind = unkai.Set
		err = describe(r, &op)
	case http.MethodDelete:
		op.Kind = unkai.Delete
	default:
		op.Siblings, op.Kept = true, true // for HEAD, too: it says what GET would
		return op, nil
	}
	return op, err
}

// describe reads what a PUT says of its value. What that is kept behind is the beginning of it.
func describe(r *http.Request, op *unkai.Op) error {
	h := r.Header
	switch coding := h.Get("Content-Encoding"); {
	case coding != "" && !strings.EqualFold(coding, "identity"):
		return refusal{api.CodeUnsupportedEncoding, "Content-Encoding is not supported; send the value without that header"}
	case h.Get("Content-Range") != "":
		return bad("Content-Range is not supported; send the whole value")
	case r.ContentLength == 0 && h.Get("Content-Length") == "" && !r.ProtoAtLeast(1, 1):
		return refusal{api.CodeLengthRequired, "Content-Length is required"}
	}
	if text := h.Get(flagsHeader); text != "" {
		flags, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return bad("%s: invalid value %q: must be an unsigned 32-bit integer", flagsHeader, text)
		}
		op.Flags = uint32(flags)
	}
	if text := h.Get(maxAgeHeader); text != "" {
		seconds, err := strconv.ParseInt(text, 10, 64)
		if err != nil || seconds < 1 || seconds > maxMaxAge {
			return bad("%s: invalid value %q: must be a positive number of seconds; omit the header for no TTL", maxAgeHeader, text)
		}
		op.Expiry = seconds * 1000
	}
	given, err := terms.ParseExplicit(h.Values(termsHeader))
	if err != nil {
		return bad("%s: %v", termsHeader, err)
	}
	if len(given) > 0 {
		op.Kept, op.Value = true, terms.AppendExplicit(nil, given)
	}
	return nil
}
