package admin

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// conditions are the If-Match and If-None-Match headers of a request (RFC 9110, section 13).
// A list is nil when its header is absent. The ETag of a key is its CAS unique in quotes.
type conditions struct{ match, noneMatch []string }

func parseConditions(h http.Header) (c conditions, err error) {
	if c.match, _, err = parseETagList(h, "If-Match"); err != nil {
		return c, err
	}
	c.noneMatch, _, err = parseETagList(h, "If-None-Match")
	return c, err
}

// matchesItem reports whether the item exists and one of the tags identifies its version.
func matchesItem(tags []string, it *kv.Item) bool {
	return it.Exists() && slices.ContainsFunc(tags, func(tag string) bool {
		cas, ok := parseETag(tag)
		return tag == "*" || (ok && cas == it.CAS)
	})
}

// applyTo turns the conditions into a single conditional operation, and reports whether that is
// possible. If not, the caller uses readAndCheck.
func (c conditions) applyTo(op *kv.Op) bool {
	switch {
	case c.match == nil && c.noneMatch == nil:
		return true
	case c.match == nil && c.noneMatch[0] == "*" && op.Kind == kv.Set:
		op.Kind = kv.Add
		return true
	case c.noneMatch != nil || len(c.match) > 1:
		return false
	case c.match[0] == "*":
		if op.Kind == kv.Set {
			op.Kind = kv.Replace
		}
		return true
	}
	op.CAS, op.Compare = parseETag(c.match[0])
	return op.Compare
}

// readAndCheck reads the key, checks the conditions against it, and makes op conditional on the
// version that it read.
func (c conditions) readAndCheck(clients *frontend.Server, op *kv.Op) error {
	session := clients.NewSession()
	defer session.Close()
	get := kv.Op{Kind: kv.Get, Key: op.Key, NoValue: true, Siblings: true}
	res := session.Do(&get)
	it := &res.Item
	switch {
	case res.Err != nil:
		return operationError(&get, &res)
	case !it.Exists() && op.Kind == kv.Delete:
		return errNoKey
	case c.match != nil && !matchesItem(c.match, it):
		return errIfMatch
	case matchesItem(c.noneMatch, it):
		return httpError{errcode.PreconditionFailed, "the key exists and matches If-None-Match"}
	case it.Exists():
		op.Compare, op.CAS = true, it.CAS
	default:
		op.Kind = kv.Add
	}
	return nil
}

var (
	errNoKey   = httpError{errcode.KeyNotFound, "no such key"}
	errIfMatch = httpError{errcode.PreconditionFailed, "the key's ETag does not match If-Match"}
)

func formatETag(cas uint64) string { return `"` + strconv.FormatUint(cas, 10) + `"` }

// setVersion sends the ETag, and repeats it in a header that proxies do not rewrite.
func setVersion(h http.Header, cas uint64) {
	h.Set("ETag", formatETag(cas))
	h.Set(versionHeader, formatETag(cas))
}

// parseETag reverses formatETag. It also accepts tags rewritten by compressing proxies: nginx and
// HAProxy add W/, and Apache and Caddy append the content coding. Such a tag still identifies
// exactly one version of the key, and nginx ignores Cache-Control: no-transform.
func parseETag(tag string) (uint64, bool) {
	text := strings.Trim(strings.TrimPrefix(tag, "W/"), `"`)
	digits, coding, coded := strings.Cut(text, "-")
	if coded && !slices.Contains([]string{"gzip", "deflate", "br", "zstd"}, coding) {
		return 0, false
	}
	cas, err := strconv.ParseUint(digits, 10, 64)
	return cas, err == nil && strconv.FormatUint(cas, 10) == digits
}

// parseETagList parses a header that is * or a list of ETags.
func parseETagList(h http.Header, name string) (tags []string, present bool, err error) {
	lines, present := h[name]
	if !present {
		return nil, false, nil
	}
	rest := strings.TrimSpace(strings.Join(lines, ","))
	if rest == "*" {
		return []string{"*"}, true, nil
	}
	rest = strings.TrimLeft(rest, " \t,")
	for rest != "" {
		start := strings.IndexByte(rest, '"')
		end := start + 1 + strings.IndexByte(rest[start+1:], '"')
		if start < 0 || end == start { // A quote is missing.
			break
		}
		if prefix := rest[:start]; prefix != "" && prefix != "W/" {
			break
		}
		tags = append(tags, rest[:end+1])
		rest = strings.TrimLeft(rest[end+1:], " \t,")
	}
	if rest != "" || len(tags) == 0 {
		return nil, true, badRequestf("%s: invalid ETag %q: it must be in quotes, like %s",
			name, strings.Join(lines, ","), formatETag(7))
	}
	return tags, true, nil
}
