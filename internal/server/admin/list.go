package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
)

// handleListKeys serves GET /v1/keys: one page of the keys that the client may read, in the order of their
// hashes, or an estimate of their number.
func (s *Server) handleListKeys(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
	if err := s.serveKeyList(w, r); err != nil {
		s.rejectRequest(w, r, toHTTPError(err))
	}
}

func (s *Server) serveKeyList(w http.ResponseWriter, r *http.Request) error {
	if err := s.checkKeyOrigin(r); err != nil {
		return err
	}
	q, err := parseListQuery(r)
	if err != nil {
		return err
	}
	clients := s.cfg.Clients()
	if clients == nil {
		return s.notReadyError()
	}
	lister := clients.Lister()
	grant, httpErr := s.authenticate(w, r)
	if httpErr != nil {
		return *httpErr
	}
	var prefix []byte
	if len(q.Prefixes) > 0 {
		prefix = q.Prefixes[0]
	}
	var ok bool
	q.Prefixes, ok = grant.ReadablePrefixes(prefix)
	if !ok {
		return httpError{errcode.PermissionDenied, "permission denied: you may not read these keys"}
	}
	var response any
	if q.countOnly {
		n, err := lister.EstimateCount(r.Context(), q.Prefixes)
		if err != nil {
			return err
		}
		response = api.KeyCount{Count: n.Keys, Margin: n.Within}
	} else {
		q.KeysOnly = r.Header.Get("Prefer") == api.PreferKeysOnly
		p, err := lister.ListPage(r.Context(), &q.List)
		if err != nil {
			return err
		}
		keys, cursor := cutPage(&p, q.start, q.Limit)
		page := newKeyPage(keys, cursor, q.Values, clients.Now())
		if p.HasUnindexed {
			page.Warning = kv.UnindexedWarning
		}
		response = page
	}
	body, err := json.Marshal(response)
	if err != nil {
		return fmt.Errorf("encode the list of keys: %w", err)
	}
	s.writeJSON(w, body)
	return nil
}

// listQuery is a request to /v1/keys.
type listQuery struct {
	kv.List
	start     listCursor
	countOnly bool
}

// parseListQuery parses the query string of /v1/keys. Any parameter that is not reserved is a field
// condition, such as user=joe or age>=18.
func parseListQuery(r *http.Request) (q listQuery, err error) {
	q.Limit = defaultPageKeys
	for escaped := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if escaped == "" {
			continue
		}
		param, err := url.QueryUnescape(escaped)
		if err != nil {
			return q, badRequestf("invalid query string: %v", err)
		}
		name, text, _ := strings.Cut(param, "=")
		switch name {
		case "prefix":
			if len(text) > kv.MaxKeyLen {
				return q, badRequestf("prefix: must have at most %d bytes", kv.MaxKeyLen)
			}
			q.Prefixes = [][]byte{[]byte(text)}
		case "limit":
			if q.Limit, err = strconv.Atoi(text); err != nil || q.Limit < 1 {
				return q, badRequestf("limit: invalid value %q: must be a positive integer", text)
			}
		case "after":
			var ok bool
			q.start, q.Last, ok = parseCursor(text)
			q.First = q.start.hash
			if !ok {
				return q, badRequestf("after: invalid cursor %q: use the value of \"after\" from the previous response",
					text)
			}
		case "values", "count":
			enabled, err := strconv.ParseBool(text)
			if err != nil {
				return q, badRequestf("%s: %q is neither true nor false", name, text)
			}
			if name == "count" {
				q.countOnly = enabled
			} else {
				q.Values, q.Siblings = enabled, enabled
			}
		default:
			if !strings.ContainsAny(param, "=<>") {
				return q, badRequestf("unknown parameter %q: use prefix, limit, after, values, count, or a field condition such as user=joe",
					name)
			}
			q.Where = append(q.Where, param)
		}
	}
	if q.countOnly && len(q.Where) > 0 {
		return q, badRequestf("count cannot be combined with field conditions; list the keys and count them")
	}
	return q, nil
}

func newKeyPage(keys []kv.Listed, cursor string, withValues bool, now int64) api.KeyPage {
	out := api.KeyPage{Keys: make([]api.Key, len(keys)), Cursor: cursor}
	for i := range keys {
		listed, k := &keys[i], &out.Keys[i]
		*k = api.Key{
			ETag:   formatETag(listed.Item.CAS),
			Size:   listed.Size,
			Flags:  listed.Item.Flags,
			MaxAge: maxAge(&listed.Item, now),
		}
		if utf8.Valid(listed.Key) {
			k.Key = string(listed.Key)
		} else {
			k.KeyBase64 = listed.Key
		}
		if withValues {
			value := append([]byte{}, listed.Item.Value...) // A nil slice would encode as null, meaning no value.
			k.Value = &value
		}
		for j := range listed.Siblings {
			it := &listed.Siblings[j]
			k.Siblings = append(k.Siblings, api.Sibling{
				Value:  it.Value,
				Flags:  it.Flags,
				MaxAge: maxAge(it, now),
			})
		}
	}
	return out
}
