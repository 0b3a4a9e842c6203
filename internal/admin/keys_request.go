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
	flagsHeader  = "Unkai-Flags"   // memcached's client flags
	maxAgeHeader = "Unkai-Max-Age" // seconds until it expires
	termsHeader  = "Unkai-Terms"   // what it can be found by, beside its JSON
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
		return refusal{api.CodeBrowserRequest, "keys are not for pages in a browser"}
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
		return op, bad("there is no query here; if the ? belongs to the key, write it as %%3F")
	case key == "" || len(key) > maxKey:
		return op, bad("a key has 1 to %d bytes, and this one %d", maxKey, len(key))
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
	if err != nil {
		return op, err
	}
	return op, condition(r.Header, &op)
}

// describe reads what a PUT says of its value. What that is kept behind is the beginning of it.
func describe(r *http.Request, op *unkai.Op) error {
	h := r.Header
	switch coding := h.Get("Content-Encoding"); {
	case coding != "" && !strings.EqualFold(coding, "identity"):
		return refusal{api.CodeUnsupportedEncoding, "a Content-Encoding is not kept: send the value as it shall be read, without that header"}
	case h.Get("Content-Range") != "":
		return bad("a value is written as a whole, without Content-Range")
	case r.ContentLength == 0 && h.Get("Content-Length") == "" && !r.ProtoAtLeast(1, 1):
		return refusal{api.CodeLengthRequired, "say the Content-Length"}
	}
	if text := h.Get(flagsHeader); text != "" {
		flags, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return bad("%s: %q is no number of 32 bits", flagsHeader, text)
		}
		op.Flags = uint32(flags)
	}
	if text := h.Get(maxAgeHeader); text != "" {
		seconds, err := strconv.ParseInt(text, 10, 64)
		if err != nil || seconds < 1 || seconds > maxMaxAge {
			return bad("%s: %q is no number of seconds from 1 on; without the header the value does not expire", maxAgeHeader, text)
		}
		op.Expiry = seconds * 1000
	}
	given, err := terms.ParseGiven(h.Values(termsHeader))
	if err != nil {
		return bad("%s: %v", termsHeader, err)
	}
	if len(given) > 0 {
		op.Kept, op.Value = true, terms.AppendGiven(nil, given)
	}
	return nil
}

// condition makes a change depend on what is there, as If-Match and If-None-Match ask.
func condition(h http.Header, op *unkai.Op) error {
	match, ifMatch, err := entityTags(h, "If-Match")
	if err != nil {
		return err
	}
	none, ifNone, err := entityTags(h, "If-None-Match")
	switch {
	case err != nil:
		return err
	case !ifMatch && !ifNone:
		return nil
	case ifNone && (ifMatch || op.Kind != unkai.Set || none[0] != "*"):
		return bad("a change takes If-Match, or a PUT takes If-None-Match: *")
	case ifNone:
		op.Kind = unkai.Add
	case len(match) > 1:
		return bad("If-Match: one ETag at a time")
	case match[0] != "*":
		unique, ok := uniqueOf(match[0])
		if !ok {
			return refusal{api.CodePreconditionFailed, "If-Match: no key ever has the ETag " + match[0]}
		}
		op.Compare, op.CAS = true, unique
	case op.Kind == unkai.Set:
		op.Kind = unkai.Replace
	}
	return nil
}

// entityTags reads a header that lists some, or has * alone.
func entityTags(h http.Header, name string) (tags []string, given bool, err error) {
	lines, given := h[name]
	if !given {
		return nil, false, nil
	}
	rest := strings.TrimSpace(strings.Join(lines, ","))
	if rest == "*" {
		return []string{"*"}, true, nil
	}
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
		return nil, true, bad("%s: %q is no ETag; those have quotes, like %s", name, strings.Join(lines, ","), entityTag(7))
	}
	return tags, true, nil
}

// entityTag is a cas unique as an ETag.
func entityTag(unique uint64) string { return `"` + strconv.FormatUint(unique, 10) + `"` }

func uniqueOf(tag string) (uint64, bool) {
	unique, err := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
	return unique, err == nil && entityTag(unique) == tag
}
