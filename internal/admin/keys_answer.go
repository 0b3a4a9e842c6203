package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/terms"
	"unkai/internal/memcache"
	"unkai/internal/store"
)

// found answers GET and HEAD.
func (s *Server) found(w http.ResponseWriter, r *http.Request, c conditions, res *unkai.Result, now int64) error {
	it, h := &res.Item, w.Header()
	given, value := terms.SplitRawValue(it.Value)
	switch {
	case !it.Exists(): // RFC 9110 ignores conditions when the response would be an error without them
		return errNoKey
	case c.match != nil && !matches(c.match, it):
		return errIfMatch
	}
	setVersion(h, it.CAS)
	if matches(c.noneMatch, it) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if len(res.Siblings) > 0 {
		return s.choices(w, r, res, now)
	}
	if len(given) > 0 {
		h.Set(termsHeader, terms.EscapeExplicit(given, api.EscapeControls))
	}
	h.Set(flagsHeader, strconv.FormatUint(uint64(it.Flags), 10))
	if it.Expiry != 0 {
		h.Set(maxAgeHeader, strconv.FormatInt(maxAge(it, now), 10))
	}
	// Anybody may have written it: no browser shall take it for a page of this address.
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", "attachment")
	h.Set("Content-Security-Policy", "default-src 'none'; sandbox")
	h.Set("Content-Length", strconv.Itoa(res.Size))
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		s.write(w, value)
	}
	return nil
}

// maxAge is in how many seconds an item expires.
func maxAge(it *unkai.Item, now int64) int64 { return max((it.Expiry-now+999)/1000, 1) }

// expiresIn is maxAge, or 0 if it does not expire.
func expiresIn(it *unkai.Item, now int64) int64 {
	if it.Expiry == 0 {
		return 0
	}
	return maxAge(it, now)
}

// choices answers a GET of an always writable key that has several values. Who writes with
// their common ETag replaces them all.
func (s *Server) choices(w http.ResponseWriter, r *http.Request, res *unkai.Result, now int64) error {
	var all struct {
		Values []api.Sibling `json:"values"`
	}
	for _, it := range append([]unkai.Item{res.Item}, res.Siblings...) {
		_, value := terms.SplitRawValue(it.Value)
		all.Values = append(all.Values, api.Sibling{Value: value, Flags: it.Flags, MaxAge: expiresIn(&it, now)})
	}
	body, err := json.Marshal(all)
	if err != nil {
		return fmt.Errorf("encode siblings: %w", err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusMultipleChoices)
	if r.Method != http.MethodHead {
		s.write(w, body)
	}
	return nil
}

// changed answers PUT and DELETE.
func changed(w http.ResponseWriter, op *unkai.Op, res *unkai.Result) error {
	switch res.Status {
	case unkai.OK:
		code := http.StatusNoContent
		if op.Kind == unkai.Add {
			code = http.StatusCreated
		}
		if op.Kind != unkai.Delete {
			setVersion(w.Header(), res.Item.CAS)
		}
		w.WriteHeader(code)
		return nil
	case unkai.TooLarge:
		return refusal{api.CodeValueTooLarge, "the value is too large"}
	case unkai.Miss:
		if op.Kind == unkai.Delete {
			return errNoKey
		}
	case unkai.Exists:
		return refusal{api.CodePreconditionFailed, "the key has another ETag now"}
	}
	if op.Kind == unkai.Add {
		return refusal{api.CodePreconditionFailed, "the key exists"}
	}
	return refusal{api.CodePreconditionFailed, "no such key"}
}

// failed is the answer to an operation that went wrong.
func failed(op *unkai.Op, res *unkai.Result) error {
	switch {
	case op.Kind == unkai.Get:
	case res.Status == unkai.InDoubt:
		return refusal{api.CodeInDoubt, "in doubt: " + res.Err.Error()}
	case errors.Is(res.Err, store.ErrFull):
		return refusal{api.CodeStoreFull, "not applied: " + res.Err.Error()}
	}
	return refusal{api.CodeUnavailable, res.Err.Error()}
}

// notReceived is the answer to a value that did not come.
func notReceived(err error, maxValue int) error {
	switch {
	case errors.Is(err, memcache.ErrTooLarge):
		return refusal{api.CodeValueTooLarge, fmt.Sprintf("the value is larger than the limit of %d bytes (--max-value)", maxValue)}
	case errors.Is(err, memcache.ErrNoBufferMemory):
		return refusal{api.CodeOverloaded, err.Error()}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return refusal{api.CodeRequestTimeout, "timed out reading the value"}
	}
	return bad("failed to read the value: %v", err)
}
