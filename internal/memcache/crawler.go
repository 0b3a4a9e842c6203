package memcache

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"unkai"
)

// crawl answers lru_crawler: by a list of all keys that the client may read, where memcached's
// tools look for one. Nothing else of it has a meaning here, and does no harm.
func (c *conn) crawl(rest []byte) func() {
	var f [maxFields][]byte
	n := fields(rest, &f)
	what, class := string(f[0]), string(f[1])
	switch {
	case n == 1 && (what == "enable" || what == "disable"), n == 2 && (what == "sleep" || what == "tocrawl" || what == "crawl"):
		c.say("OK")
		return nil
	case n != 2 || what != "metadump" && what != "mgdump", c.s.cfg.Lister == nil:
		c.say("ERROR")
		return nil
	case class != "all" && class != "hash" && class != "1": // all items say that they are of class 1
		c.say("BADCLASS invalid class id")
		return nil
	}
	line, end := getKey, "EN"
	if what == "metadump" {
		line, end = describeKey, "END"
	}
	return func() {
		if err := c.dump(line, end, 0); err != nil {
			c.line("SERVER_ERROR " + oneLine(err.Error()))
		}
	}
}

// dump writes a line for each key that the client can read, up to limit lines unless that is 0.
// It holds one page of keys at a time. After an error it closes the connection, so that the
// client cannot take a partial list for a complete one.
func (c *conn) dump(line func(out []byte, one *unkai.Listed) []byte, end string, limit int) error {
	prefixes, ok := c.grant.ReadablePrefixes(nil)
	if !ok {
		c.line("CLIENT_ERROR " + c.denied("read").Err.Error())
		return nil
	}
	written := 0
	for q := (unkai.List{Prefixes: prefixes, Limit: min(limit, dumpPage)}); ; {
		p, err := c.s.cfg.Lister.ListPage(context.Background(), &q)
		if err == nil && c.leaving.Load() {
			err = errShutdown
		}
		if err != nil {
			c.quit = true
			return err
		}
		for i := range p.Keys {
			before := len(c.out)
			if c.out = line(c.out, &p.Keys[i]); len(c.out) > before {
				written++
			}
			if limit > 0 && written == limit {
				p.Done = true
				break
			}
			if len(c.out) >= flushAt && !c.flush() {
				return nil
			}
		}
		if p.Done {
			c.line(end)
			return nil
		}
		q.First = p.Next
	}
}

// dumpPage is the largest page of keys that dump requests.
const dumpPage = 10_000

// describeKey is a line of memcached's metadump. When a key was read last is not known here.
func describeKey(out []byte, one *unkai.Listed) []byte {
	expires := int64(-1)
	if one.Item.Expiry != 0 {
		expires = one.Item.Expiry / 1000
	}
	key := strings.ReplaceAll(url.QueryEscape(string(one.Key)), "+", "%20")
	return fmt.Appendf(out, "key=%s exp=%d la=0 cas=%d fetch=no cls=1 size=%d\n", key, expires, one.Item.CAS, len(one.Key)+one.Size)
}

// getKey is the request that gets a key, as in memcached's mgdump.
func getKey(out []byte, one *unkai.Listed) []byte {
	out = append(out, "mg "...)
	if slices.ContainsFunc(one.Key, func(b byte) bool { return b <= ' ' }) {
		out = append(base64.StdEncoding.AppendEncode(out, one.Key), " b"...)
	} else {
		out = append(out, one.Key...)
	}
	return append(out, "\r\n"...)
}
