package netclient

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"strconv"

	"unkai/internal/core/kv"
)

// Limits of one page of a listing, which exceed what a server sends.
// They bound the client's memory if a server is faulty. readPage fails when a page reaches either.
const (
	maxPageKeys  = 1 << 20
	maxPageBytes = maxBlockLen
)

// ListPage returns one page of a listing. It supports First, one prefix, Where, Values and Limit.
// It does not set Listed.Hash.
// Any node can serve a page, so a retry prefers another node. Listings have their own connections (listPool),
// so that they do not delay reads and writes.
func (c *Client) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	limitsHashes := len(q.Only) > 0 || q.Last != 0
	// The list command cannot select keys by their hashes, or return siblings or raw values (q.Kept).
	if len(q.Prefixes) > 1 || limitsHashes || q.Siblings || q.Kept {
		return kv.Page{}, fmt.Errorf("%w: the memcached port supports only one prefix, conditions and values",
			kv.ErrQuestion)
	}
	// "unindexed" asks for the line UNINDEXED if the indexes cannot read some values (Page.HasUnindexed).
	params := url.Values{
		"cursor":    {strconv.FormatUint(q.First, 10)},
		"where":     q.Where,
		"limit":     {strconv.Itoa(q.Limit)},
		"unindexed": {"1"},
	}
	if len(q.Prefixes) == 1 {
		params.Set("prefix", string(q.Prefixes[0]))
	}
	withValues := q.Values
	if withValues {
		params.Set("values", "1")
	}
	query := params.Encode()
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	for retry := c.newRetrier(); ; {
		var page kv.Page
		n := c.view.Load().pickAnyNode(retry.tried)
		err := n.runCommand(ctx, listPool, &request{
			command:     fmt.Sprintf("list %d\r\n%s\r\n", len(query), query),
			isExtension: true,
			readReply: func(r *replyReader) (err error) {
				page, err = r.readPage(withValues)
				return err
			},
		})
		if err == nil {
			return page, nil
		}
		if !retry.recordFailure(n, err) || !retry.awaitNext(ctx) {
			return kv.Page{}, fmt.Errorf("list keys: %w", addContextError(ctx, err))
		}
	}
}

// readPage reads KEY lines until END, which ends the listing, or NEXT, which has the next cursor. If
// withValues is true, a data block follows each KEY line. After an error, the page is incomplete.
func (r *replyReader) readPage(withValues bool) (page kv.Page, err error) {
	for total := 0; len(page.Keys) < maxPageKeys && total < maxPageBytes; {
		line, err := r.readLine()
		if err != nil {
			return page, err
		}
		var p numberParser
		f := bytes.Fields(line)
		switch {
		case string(line) == "END":
			page.Done = true
			return page, nil
		case string(line) == "UNINDEXED" && !page.HasUnindexed:
			page.HasUnindexed = true
			continue
		case len(f) == 2 && string(f[0]) == "NEXT":
			page.Next = p.parseUint(f[1], 64)
			if p.failed {
				return page, unexpectedReplyError(line)
			}
			return page, nil
		case len(f) != 6 || string(f[0]) != "KEY":
			return page, unexpectedReplyError(line)
		}
		entry := kv.Listed{
			Size: int(p.parseUint(f[2], 31)),
			Item: kv.Item{
				Flags:  uint32(p.parseUint(f[3], 32)),
				Expiry: p.parseTime(f[4]),
				CAS:    p.parseUint(f[5], 64),
			},
		}
		if entry.Key, err = base64.StdEncoding.AppendDecode(nil, f[1]); err != nil || p.failed {
			return page, unexpectedReplyError(line)
		}
		if withValues {
			if entry.Item.Value, err = r.readBlock(uint64(entry.Size)); err != nil {
				return page, err
			}
		}
		page.Keys = append(page.Keys, entry)
		total += len(entry.Key) + len(entry.Item.Value)
	}
	return page, errors.New("a page of the listing is too large")
}
