package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// Headers that describe an item in requests and responses.
const (
	flagsHeader   = "Unkai-Flags"   // memcached's client flags
	maxAgeHeader  = "Unkai-Max-Age" // TTL in seconds
	termsHeader   = "Unkai-Terms"   // index terms in addition to the fields of its JSON
	versionHeader = "Unkai-Version" // a copy of the ETag, because proxies may rewrite that
)

// maxTTLSeconds is the largest accepted TTL. It is far beyond any real expiration time.
// The limit keeps the conversion to milliseconds from overflowing.
const maxTTLSeconds = 1 << 40

func badRequestf(format string, args ...any) error {
	return httpError{errcode.BadRequest, fmt.Sprintf(format, args...)}
}

// parseOperation returns the operation for a request, without reading the body. Its Expiry is relative; the caller
// adds the current time. The request is a GET, HEAD, PUT or DELETE of /v1/keys/KEY.
//
// Op.Kept selects the raw value, which starts with the explicit index terms. A read always sets it, so that the
// response can return those terms in termsHeader. A PUT sets it if the client has supplied terms in that header.
func parseOperation(r *http.Request, key string, maxKey int) (op kv.Op, err error) {
	switch {
	case r.URL.RawQuery != "" || r.URL.ForceQuery:
		return op, badRequestf("this route takes no query string; if ? is part of the key, write it as %%3F")
	case key == "" || len(key) > maxKey:
		return op, badRequestf("a key must have 1 to %d bytes, not %d", maxKey, len(key))
	}
	op.Key = []byte(key)
	switch r.Method {
	case http.MethodPut:
		op.Kind = kv.Set
		err = parsePutHeaders(r, &op)
	case http.MethodDelete:
		op.Kind = kv.Delete
	default:
		op.Siblings, op.Kept = true, true // Also for HEAD, whose headers must match GET's.
		return op, nil
	}
	return op, err
}

// putHeaders lists Unkai's headers that a PUT may have. A client may echo the last three from a response. Any other is
// a misspelling, which could store a key without its TTL.
var putHeaders = []string{flagsHeader, maxAgeHeader, termsHeader, versionHeader, api.ClusterHeader, api.CodeHeader}

// parsePutHeaders sets op's flags and TTL. It stores explicit index terms as the prefix of
// op.Value.
func parsePutHeaders(r *http.Request, op *kv.Op) error {
	h := r.Header
	switch coding := h.Get("Content-Encoding"); {
	case coding != "" && !strings.EqualFold(coding, "identity"):
		return httpError{
			errcode.UnsupportedEncoding, "Content-Encoding is not supported; send the value without that header",
		}
	case h.Get("Content-Range") != "":
		return badRequestf("Content-Range is not supported; send the whole value")
	// HTTP/1.0 has no chunked encoding, so net/http would take a body without a length for an empty value.
	case r.ContentLength == 0 && h.Get("Content-Length") == "" && !r.ProtoAtLeast(1, 1):
		return httpError{errcode.LengthRequired, "Content-Length is required"}
	}
	for name := range h {
		if strings.HasPrefix(name, "Unkai-") && !slices.Contains(putHeaders, name) {
			return badRequestf("unknown header %q: use %s, %s or %s", name, maxAgeHeader, flagsHeader, termsHeader)
		}
	}
	if text := h.Get(flagsHeader); text != "" {
		flags, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return badRequestf("%s: invalid value %q: must be an unsigned 32-bit integer", flagsHeader, text)
		}
		op.Flags = uint32(flags)
	}
	if _, hasTTL := h[maxAgeHeader]; hasTTL {
		text := h.Get(maxAgeHeader)
		seconds, err := strconv.ParseInt(text, 10, 64)
		if err != nil || seconds < 1 || seconds > maxTTLSeconds {
			return badRequestf("%s: invalid value %q: must be a positive number of seconds; omit the header for no TTL",
				maxAgeHeader, text)
		}
		op.Expiry = seconds * 1000
	}
	explicitTerms, err := terms.ParseExplicit(h.Values(termsHeader))
	if err != nil {
		return badRequestf("%s: %v", termsHeader, err)
	}
	if len(explicitTerms) > 0 {
		op.Kept, op.Value = true, terms.AppendExplicit(nil, explicitTerms)
	}
	return nil
}
