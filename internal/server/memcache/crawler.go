package memcache

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// parseLRUCrawler parses the lru_crawler command. For metadump and mgdump it returns a deferred command that lists
// the keys that the client may read. The other subcommands are accepted and do nothing.
func (c *conn) parseLRUCrawler(rest []byte) func() {
	f, n := splitFields(rest)
	subcommand, class := string(f[0]), string(f[1])
	isToggle := n == 1 && (subcommand == "enable" || subcommand == "disable")
	isTuning := n == 2 && (subcommand == "sleep" || subcommand == "tocrawl" || subcommand == "crawl")
	isDump := n == 2 && (subcommand == "metadump" || subcommand == "mgdump")
	switch {
	case isToggle, isTuning:
		c.addLineReply("OK")
		return nil
	case !isDump:
		c.addLineReply("ERROR")
		return nil
	case class != "all" && class != "hash" && class != "1": // All items are reported as slab class 1
		c.addLineReply("BADCLASS invalid class id")
		return nil
	}
	appendLine, end := appendMgdumpLine, "EN"
	if subcommand == "metadump" {
		appendLine, end = appendMetadumpLine, "END"
	}
	return func() {
		if err := c.dumpKeys(appendLine, end, 0); err != nil {
			c.appendLine("SERVER_ERROR " + oneLine(err.Error()))
		}
	}
}

// dumpKeys writes a line for each key that the client can read, up to limit lines unless limit is
// 0. It holds one page of keys at a time. After an error it closes the connection, so that the
// client cannot mistake a partial list for a complete one.
func (c *conn) dumpKeys(appendLine func(out []byte, entry *kv.Listed) []byte, end string, limit int) error {
	prefixes, ok := c.AuthorizeListing(nil /* prefix */, false /* withValues */)
	if !ok {
		c.appendLine("CLIENT_ERROR " + c.DeniedResult("read").Err.Error())
		return nil
	}
	written := 0
	query := kv.List{Prefixes: prefixes, Limit: min(limit, dumpPageSize)}
	for {
		page, err := c.s.cfg.Lister.ListPage(context.Background(), &query)
		if err == nil && c.IsDraining() {
			err = frontend.ErrShutdown
		}
		if err != nil {
			c.Quit = true
			return err
		}
		for i := range page.Keys {
			before := len(c.Out)
			c.Out = appendLine(c.Out, &page.Keys[i])
			if len(c.Out) > before { // appendLine may skip a key
				written++
			}
			if limit > 0 && written == limit {
				page.Done = true
				break
			}
			if !c.FlushIfFull() {
				return nil
			}
		}
		if page.Done {
			c.appendLine(end)
			return nil
		}
		query.First = page.Next
	}
}

// dumpPageSize is the maximum number of keys that a dump with a limit requests at a time. A dump without a
// limit gets the Lister's default page size.
const dumpPageSize = 10_000

// appendMetadumpLine appends a line of "lru_crawler metadump". The last access time is unknown and
// reported as 0.
func appendMetadumpLine(out []byte, entry *kv.Listed) []byte {
	expires := int64(-1)
	if entry.Item.Expiry != 0 {
		expires = entry.Item.Expiry / 1000
	}
	key := strings.ReplaceAll(url.QueryEscape(string(entry.Key)), "+", "%20")
	return fmt.Appendf(out, "key=%s exp=%d la=0 cas=%d fetch=no cls=1 size=%d\n",
		key, expires, entry.Item.CAS, len(entry.Key)+entry.Size)
}

// appendMgdumpLine appends a line of "lru_crawler mgdump": the mg command that fetches the key.
func appendMgdumpLine(out []byte, entry *kv.Listed) []byte {
	out = append(out, "mg "...)
	if slices.ContainsFunc(entry.Key, func(b byte) bool { return b <= ' ' }) {
		out = append(base64.StdEncoding.AppendEncode(out, entry.Key), " b"...)
	} else {
		out = append(out, entry.Key...)
	}
	return append(out, "\r\n"...)
}
