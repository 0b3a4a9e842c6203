package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"unkai"
	"unkai/internal/api"
)

// listKeys answers /v1/keys.
func (s *Server) listKeys(w http.ResponseWriter, r *http.Request) {
	if err := s.list(w, r); err != nil {
		s.refuse(w, r, refusalOf(err))
	}
}

func (s *Server) list(w http.ResponseWriter, r *http.Request) error {
	if err := notFromPages(r); err != nil {
		return err
	}
	q, count, err := listOf(r)
	if err != nil {
		return err
	}
	clients := s.cfg.Clients()
	if clients == nil {
		return s.notReady()
	}
	lister := clients.Lister()
	grant, no := s.grant(w, r)
	if no != nil {
		return *no
	}
	var prefix []byte
	if len(q.Prefixes) > 0 {
		prefix = q.Prefixes[0]
	}
	var ok bool
	if q.Prefixes, ok = grant.ReadablePrefixes(prefix); !ok {
		return refusal{api.CodePermissionDenied, "permission denied: you may not read these keys"}
	}
	var answer any
	if count {
		n, err := lister.EstimateCount(r.Context(), q.Prefixes)
		if err != nil {
			return err
		}
		answer = api.KeyCount{Count: n.Keys, Margin: n.Within}
	} else {
		p, err := lister.ListPage(r.Context(), &q)
		if err != nil {
			return err
		}
		answer = keysOf(&p, q.Values, clients.Now())
	}
	body, err := json.Marshal(answer)
	if err != nil {
		return fmt.Errorf("encode the list of keys: %w", err)
	}
	s.writeJSON(w, body)
	return nil
}

// listOf is what a request asks for, and whether it wants only to know how many there are. What is no
// word of a list is a condition on a field, such as user=joe or age>=18.
func listOf(r *http.Request) (q unkai.List, count bool, err error) {
	for part := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if part == "" {
			continue
		}
		whole, err := url.QueryUnescape(part)
		if err != nil {
			return q, false, bad("invalid query string: %v", err)
		}
		name, text, _ := strings.Cut(whole, "=")
		switch name {
		case "prefix":
			if len(text) > unkai.MaxKeyLen {
				return q, false, bad("prefix: must have at most %d bytes", unkai.MaxKeyLen)
			}
			q.Prefixes = [][]byte{[]byte(text)}
		case "limit":
			if q.Limit, err = strconv.Atoi(text); err != nil || q.Limit < 1 {
				return q, false, bad("limit: invalid value %q: must be a positive integer", text)
			}
		case "after":
			if q.First, err = strconv.ParseUint(text, 16, 64); err != nil || len(text) != 16 {
				return q, false, bad("after: invalid cursor %q: use the value of \"after\" from the previous response", text)
			}
		case "values", "count":
			yes, err := strconv.ParseBool(text)
			if err != nil {
				return q, false, bad("%s: %q is neither true nor false", name, text)
			}
			if name == "count" {
				count = yes
			} else {
				q.Values, q.Siblings = yes, yes
			}
		default:
			if !strings.ContainsAny(whole, "=<>") {
				return q, false, bad("unknown parameter %q: use prefix, limit, after, values, count, or a field condition such as user=joe", name)
			}
			q.Where = append(q.Where, whole)
		}
	}
	if count && len(q.Where) > 0 {
		return q, false, bad("count cannot be combined with field conditions; list the keys and count them")
	}
	return q, count, nil
}

func keysOf(p *unkai.Page, values bool, now int64) api.KeyPage {
	out := api.KeyPage{Keys: make([]api.Key, len(p.Keys))}
	if !p.Done {
		out.Cursor = fmt.Sprintf("%016x", p.Next)
	}
	for i := range p.Keys {
		one, k := &p.Keys[i], &out.Keys[i]
		*k = api.Key{ETag: entityTag(one.Item.CAS), Size: one.Size, Flags: one.Item.Flags, MaxAge: expiresIn(&one.Item, now)}
		if utf8.Valid(one.Key) {
			k.Key = string(one.Key)
		} else {
			k.KeyBase64 = one.Key
		}
		if values {
			value := append([]byte{}, one.Item.Value...) // null would be none
			k.Value = &value
		}
		for j := range one.Siblings {
			it := &one.Siblings[j]
			k.Siblings = append(k.Siblings, api.Sibling{Value: it.Value, Flags: it.Flags, MaxAge: expiresIn(it, now)})
		}
	}
	return out
}
