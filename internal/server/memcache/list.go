package memcache

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"net/url"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// The list command is an extension that returns one page of keys, selected by a prefix and by indexed fields.
// docs/reference/PROTOCOL.md describes its request and reply.

// maxListQueryLen limits the data block of the list command, in bytes.
// The block is buffered as a whole. A longer one is skipped and gets an error reply.
const maxListQueryLen = 64 << 10

// parseList parses the list command and its data block. complete is false if the block is
// incomplete.
// The caller runs deferred, if not nil, after the earlier requests have their replies.
func (c *conn) parseList(rest []byte, lineLen int) (deferred func(), complete bool) {
	f, n := splitFields(rest)
	length, ok := parseUint(f[0])
	if n != 1 || !ok || length > maxDeclaredLen {
		c.rejectAndClose("ERROR")
		return nil, true
	}
	if length > maxListQueryLen {
		c.rejectValue(lineLen, int(length), fmt.Sprintf("CLIENT_ERROR %v: longer than %d bytes",
			kv.ErrQuestion, maxListQueryLen))
		return nil, true
	}
	block, terminated, complete := c.peekDataBlock(lineLen, int(length), noMemory)
	if !complete {
		return nil, false
	}
	c.Consume(lineLen + int(length) + 2)
	q, err := parseListQuery(string(block))
	switch {
	case !terminated:
		c.rejectAndClose(badChunk)
	case err != nil:
		c.addLineReply(oneLine(fmt.Sprintf("CLIENT_ERROR %v: %v", kv.ErrQuestion, err)))
	default:
		return func() { c.handleList(&q) }, true
	}
	return nil, true
}

// listQuery is the request of a list command.
type listQuery struct {
	kv.List
	prefix           []byte
	reportsUnindexed bool // The client understands the line UNINDEXED
}

// parseListQuery parses the data block of the list command, which is a URL query string.
func parseListQuery(text string) (q listQuery, err error) {
	params, err := url.ParseQuery(text)
	if err != nil {
		return q, err
	}
	for name, values := range params {
		n, ok := parseUint([]byte(values[0]))
		switch name {
		case "where":
			q.Where = values
			continue
		case "prefix":
			q.prefix = []byte(values[0])
			ok = len(q.prefix) <= kv.MaxKeyLen
		case "cursor":
			q.First = n
		case "limit":
			q.Limit = int(min(n, math.MaxInt32))
		case "values":
			q.Values = n == 1
			ok = ok && n <= 1
		case "unindexed":
			q.reportsUnindexed = n == 1
			ok = ok && n <= 1
		default:
			return q, fmt.Errorf("unknown parameter %.40q: use prefix, where, cursor, limit, values or unindexed", name)
		}
		if !ok || len(values) > 1 {
			return q, fmt.Errorf("invalid or repeated parameter %s", name)
		}
	}
	return q, nil
}

// handleList replies with one page of the keys that the client may read.
func (c *conn) handleList(q *listQuery) {
	var ok bool
	q.Prefixes, ok = c.AuthorizeListing(q.prefix, q.Values)
	if !ok {
		c.appendLine("CLIENT_ERROR " + c.DeniedResult("read these keys").Err.Error())
		return
	}
	page, err := c.s.cfg.Lister.ListPage(context.Background(), &q.List)
	if errors.Is(err, kv.ErrQuestion) { // The query is invalid
		c.appendLine("CLIENT_ERROR " + oneLine(err.Error()))
		return
	}
	size := 0
	for i := range page.Keys {
		size += len(page.Keys[i].Key) + len(page.Keys[i].Item.Value)
	}
	// The page stays in memory for as long as the client takes to read it.
	size = frontend.ChargedBytes(size)
	if err == nil && !c.Reserve(size) {
		err = frontend.ErrNoBufferMemory
	}
	if err != nil {
		c.appendLine("SERVER_ERROR not applied: " + oneLine(err.Error()))
		return
	}
	defer c.Release(size)
	for i := range page.Keys {
		entry := &page.Keys[i]
		c.Out = base64.StdEncoding.AppendEncode(append(c.Out, "KEY "...), entry.Key)
		if q.Values {
			entry.Size = len(entry.Item.Value)
		}
		c.Out = appendTime(fmt.Appendf(c.Out, " %d %d ", entry.Size, entry.Item.Flags), entry.Item.Expiry)
		c.Out = fmt.Appendf(c.Out, " %d\r\n", entry.Item.CAS)
		if q.Values {
			c.appendDataBlock(entry.Item.Value)
		}
		if !c.FlushValues() || !c.FlushIfFull() {
			return
		}
	}
	// A query with conditions may have missed keys whose values are not JSON and have no index terms.
	if page.HasUnindexed && q.reportsUnindexed {
		c.appendLine("UNINDEXED")
	}
	if page.Done {
		c.appendLine("END")
	} else {
		c.appendLine(fmt.Sprintf("NEXT %d", page.Next))
	}
}
