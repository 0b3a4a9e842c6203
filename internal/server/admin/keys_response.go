package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
	"unkai/internal/store"
)

// writeGetResponse responds to GET and HEAD of /v1/keys/KEY. The body is the value, and the headers carry its ETag,
// flags, TTL and client-supplied index terms. now is in Unix milliseconds.
func (s *Server) writeGetResponse(
	w http.ResponseWriter, r *http.Request, conds conditions, res *kv.Result, now int64,
) error {
	it, h := &res.Item, w.Header()
	explicitTerms, value := terms.SplitRawValue(it.Value)
	switch {
	case !it.Exists(): // RFC 9110 ignores conditions when the response would be an error without them
		return errNoKey
	case conds.match != nil && !matchesItem(conds.match, it):
		return errIfMatch
	}
	setVersion(h, it.CAS)
	if matchesItem(conds.noneMatch, it) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if len(res.Siblings) > 0 {
		return s.writeSiblings(w, r, res, now)
	}
	if len(explicitTerms) > 0 {
		h.Set(termsHeader, terms.EscapeExplicit(explicitTerms, api.EscapeControls))
	}
	h.Set(flagsHeader, strconv.FormatUint(uint64(it.Flags), 10))
	if it.Expiry != 0 {
		h.Set(maxAgeHeader, strconv.FormatInt(maxAge(it, now), 10))
	}
	// The value is untrusted, so a browser must not render it as a page of this origin.
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", "attachment")
	h.Set("Content-Security-Policy", "default-src 'none'; sandbox")
	h.Set("Content-Length", strconv.Itoa(res.Size))
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		s.writeBody(w, value)
	}
	return nil
}

// maxAge returns the remaining TTL of an item, rounded up to at least one second, or 0 if it does not expire.
func maxAge(it *kv.Item, now int64) int64 {
	if it.Expiry == 0 {
		return 0
	}
	return max((it.Expiry-now+999)/1000, 1)
}

// writeSiblings responds to a GET of an always-writable key that has conflicting values. A write
// with their common ETag replaces them all.
func (s *Server) writeSiblings(w http.ResponseWriter, r *http.Request, res *kv.Result, now int64) error {
	var response struct {
		Values []api.Sibling `json:"values"`
	}
	for _, it := range append([]kv.Item{res.Item}, res.Siblings...) {
		_, value := terms.SplitRawValue(it.Value)
		response.Values = append(response.Values, api.Sibling{
			Value:  value,
			Flags:  it.Flags,
			MaxAge: maxAge(&it, now),
		})
	}
	body, err := json.Marshal(response)
	if err != nil {
		return fmt.Errorf("encode siblings: %w", err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusMultipleChoices)
	if r.Method != http.MethodHead {
		s.writeBody(w, body)
	}
	return nil
}

// writeUpdateResponse responds to PUT and DELETE.
func writeUpdateResponse(w http.ResponseWriter, op *kv.Op, res *kv.Result) error {
	switch res.Status {
	case kv.OK:
		code := http.StatusNoContent
		if op.Kind == kv.Add {
			code = http.StatusCreated
		}
		if op.Kind != kv.Delete {
			setVersion(w.Header(), res.Item.CAS)
		}
		w.WriteHeader(code)
		return nil
	case kv.TooLarge:
		return httpError{errcode.ValueTooLarge, "the value is too large"}
	case kv.Miss:
		if op.Kind == kv.Delete {
			return errNoKey
		}
	case kv.Exists:
		return httpError{errcode.PreconditionFailed, "the key has another ETag now"}
	}
	if op.Kind == kv.Add {
		return httpError{errcode.PreconditionFailed, "the key exists"}
	}
	return httpError{errcode.PreconditionFailed, "no such key"}
}

// operationError returns the response to a failed operation. A write that is in doubt may have been
// applied.
func operationError(op *kv.Op, res *kv.Result) error {
	switch {
	case op.Kind == kv.Get:
	case res.Status == kv.InDoubt:
		return httpError{errcode.InDoubt, "in doubt: " + res.Err.Error()}
	case errors.Is(res.Err, hashtag.ErrTooLarge):
		return httpError{errcode.ValueTooLarge, "not applied: " + res.Err.Error()}
	case errors.Is(res.Err, store.ErrFull):
		return httpError{errcode.StoreFull, "not applied: " + res.Err.Error()}
	}
	return httpError{errcode.Unavailable, res.Err.Error()}
}

func readValueError(err error, maxValue int) error {
	switch {
	case errors.Is(err, frontend.ErrTooLarge):
		return httpError{
			errcode.ValueTooLarge,
			fmt.Sprintf("the value is larger than the limit of %d bytes (--max-value)", maxValue),
		}
	case errors.Is(err, frontend.ErrNoBufferMemory):
		return httpError{errcode.Overloaded, err.Error()}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return httpError{errcode.RequestTimeout, "timed out reading the value"}
	}
	return badRequestf("failed to read the value: %v", err)
}
