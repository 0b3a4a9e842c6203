package admin

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/memcache"
)

// conditions are the If-Match and If-None-Match headers of a request (RFC 9110, section 13).
// A list is nil when its header is absent.
type conditions struct{ match, noneMatch []string }

func parseConditions(h http.Header) (c conditions, err error) {
	if c.match, _, err = entityTags(h, "If-Match"); err != nil {
		return c, err
	}
	c.noneMatch, _, err = entityTags(h, "If-None-Match")
	return c, err
}

// matches reports whether one of the tags names the version of an existing item.
func matches(tags []string, it *unkai.Item) bool {
	return it.Exists() && slices.ContainsFunc(tags, func(tag string) bool {
		unique, ok := uniqueOf(tag)
		return tag == "*" || ok && unique == it.CAS
	})
}

// apply turns the conditions into a single conditional operation, and reports whether that is
// possible. If not, the caller uses evaluate.
func (c conditions) apply(op *unkai.Op) bool {
	switch {
	case c.match == nil && c.noneMatch == nil:
		return true
	case c.match == nil && c.noneMatch[0] == "*" && op.Kind == unkai.Set:
		op.Kind = unkai.Add
		return true
	case c.noneMatch != nil || len(c.match) > 1:
		return false
	case c.match[0] == "*":
		if op.Kind == unkai.Set {
			op.Kind = unkai.Replace
		}
		return true
	}
	op.CAS, op.Compare = uniqueOf(c.match[0])
	return op.Compare
}

// evaluate reads the key, checks the conditions against it, and makes op conditional on the
// version that it read.
func (c conditions) evaluate(clients *memcache.Server, op *unkai.Op) error {
	x := clients.NewSession()
	defer x.Close()
	get := unkai.Op{Kind: unkai.Get, Key: op.Key, NoValue: true, Siblings: true}
	res := x.Do(&get)
	switch it := &res.Item; {
	case res.Err != nil:
		return failed(&get, &res)
	case !it.Exists() && op.Kind == unkai.Delete:
		return errNoKey
	case c.match != nil && !matches(c.match, it):
		return errIfMatch
	case matches(c.noneMatch, it):
		return refusal{api.CodePreconditionFailed, "the key exists and matches If-None-Match"}
	case it.Exists():
		op.Compare, op.CAS = true, it.CAS
	default:
		op.Kind = unkai.Add
	}
	return nil
}

var (
	errNoKey   = refusal{api.CodeKeyNotFound, "no such key"}
	errIfMatch = refusal{api.CodePreconditionFailed, "the key's ETag does not match If-Match"}
)

// entityTag formats a CAS unique as an ETag.
func entityTag(unique uint64) string { return `"` + strconv.FormatUint(unique, 10) + `"` }

// setVersion sends the ETag, and repeats it in a header that proxies do not rewrite.
func setVersion(h http.Header, unique uint64) {
	h.Set("ETag", entityTag(unique))
	h.Set(versionHeader, entityTag(unique))
}

// uniqueOf reverses entityTag. It also accepts what compressing proxies make of a tag: nginx and
// HAProxy add W/, and Apache and Caddy append the content coding. Such a tag still names exactly
// one version of the key, and nginx ignores Cache-Control: no-transform.
func uniqueOf(tag string) (uint64, bool) {
	digits, coding, coded := strings.Cut(strings.Trim(strings.TrimPrefix(tag, "W/"), `"`), "-")
	if coded && !slices.Contains([]string{"gzip", "deflate", "br", "zstd"}, coding) {
		return 0, false
	}
	unique, err := strconv.ParseUint(digits, 10, 64)
	return unique, err == nil && strconv.FormatUint(unique, 10) == digits
}

// entityTags parses a header that is * or a list of ETags.
func entityTags(h http.Header, name string) (tags []string, given bool, err error) {
	lines, given := h[name]
	if !given {
		return nil, false, nil
	}
	rest := strings.TrimSpace(strings.Join(lines, ","))
	if rest == "*" {
		return []string{"*"}, true, nil
	}
	rest = strings.TrimLeft(rest, " \t,")
	for rest != "" {
		begin := strings.IndexByte(rest, '"')
		end := begin + 1 + strings.IndexByte(rest[begin+1:], '"')
		if begin < 0 || end == begin || begin > 0 && rest[:begin] != "W/" {
			break
		}
		tags = append(tags, rest[:end+1])
		rest = strings.TrimLeft(rest[end+1:], " \t,")
	}
	if rest != "" || len(tags) == 0 {
		return nil, true, bad("%s: invalid ETag %q: it must be in quotes, like %s", name, strings.Join(lines, ","), entityTag(7))
	}
	return tags, true, nil
}
