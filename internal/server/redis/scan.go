package redis

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/query/listing"
	"unkai/internal/server/frontend"
)

// This file implements SCAN, KEYS and DBSIZE with the cluster's listing, which returns keys in the order of their
// hashes. A cursor is a position in that order, so the server keeps no state for a scan.

const (
	// A cursor is the top 53 bits of a hash, so that a JavaScript number can hold it.
	cursorShift = 64 - 53
	// A page needs requests to other nodes, so it is larger than Redis's default of 10 keys.
	minScanCount = 100
	// maxScanCount bounds the memory of one page. A larger COUNT is lowered to it.
	maxScanCount = 10_000
)

// authorizeScan returns the readable prefixes of the stored keys that can match a pattern.
func (c *conn) authorizeScan(pattern rediscmd.Pattern) (prefixes [][]byte, ok bool) {
	prefix := append([]byte(rediskey.Prefix(c.db)), pattern.Prefix()...)
	// A digest replaces the end of a long key, but never the prefix of its database.
	kept := max(c.s.frontConfig.MaxKeyLen-rediskey.DigestLen, len(rediskey.Prefix(c.db)))
	return c.AuthorizeListing(prefix[:min(len(prefix), kept)], false /* withValues */)
}

func (c *conn) newListing(prefixes [][]byte) kv.List {
	query := kv.List{Prefixes: prefixes, KeysOnly: true}
	if c.db == 0 {
		// A gateway adds its key prefix to Prefixes, but not to Except.
		query.Except = c.s.addKeyPrefix([]byte(rediskey.ReservedPrefix))
	}
	return query
}

// appendMatches appends the names of the listed keys that belong to the database and match scan.
func (c *conn) appendMatches(names []resp.Value, keys []kv.Listed, scan *rediscmd.Scan) ([]resp.Value, error) {
	var matcher rediscmd.Matcher
	for i := range keys {
		if scan.Type != "" && scan.Type != rediskey.TypeName(keys[i].Item.Flags) {
			continue
		}
		name, matches, err := c.matchName(&matcher, scan.Pattern, keys[i].Key)
		if err != nil {
			return nil, err
		}
		if !matches {
			continue
		}
		kept, ok := c.memory.keep(c.Conn, resp.Bulk(name))
		if !ok {
			return nil, frontend.ErrNoBufferMemory
		}
		names = append(names, kept)
	}
	return names, matcher.Err()
}

func (c *conn) RunScan(args [][]byte) resp.Value {
	scan, failure := rediscmd.ParseScan(args[1:])
	switch {
	case failure.IsError():
		return failure
	case scan.Cursor > math.MaxUint64>>cursorShift:
		return resp.Error("ERR invalid cursor")
	}
	prefixes, ok := c.authorizeScan(scan.Pattern)
	if !ok {
		return c.deny("read these keys")
	}
	query := c.newListing(prefixes)
	query.First = scan.Cursor << cursorShift
	query.Limit = int(min(max(scan.Count, minScanCount), maxScanCount))
	query.Brief = true // Ends the page after a fraction of a second, for clients with short timeouts
	page, err := c.s.frontConfig.Lister.ListPage(context.Background(), &query)
	if err != nil {
		return notApplied(c.s.front.NameNodes(err))
	}
	var next uint64
	if !page.Done {
		next = page.Next >> cursorShift
		if next == 0 { // The client would take it for the end
			return notApplied(errors.New("the listing made no progress; try again"))
		}
		// A cursor omits the low bits of a hash, so the next page starts a little before this one ends. Leave the keys
		// in that overlap to the next page.
		page.Keys = slices.DeleteFunc(page.Keys, func(key kv.Listed) bool { return key.Hash>>cursorShift == next })
	}
	names, err := c.appendMatches(nil, page.Keys, &scan)
	if err != nil {
		return notApplied(c.s.front.NameNodes(err))
	}
	return resp.Array(resp.String(strconv.FormatUint(next, 10)), resp.Array(names...))
}

func (c *conn) RunKeys(args [][]byte) resp.Value {
	scan := rediscmd.Scan{Pattern: args[1]}
	if failure := scan.Pattern.Check(); failure.IsError() {
		return failure
	}
	prefixes, ok := c.authorizeScan(scan.Pattern)
	if !ok {
		return c.deny("read these keys")
	}
	var names []resp.Value
	for query := c.newListing(prefixes); !c.IsDraining(); {
		page, err := c.s.frontConfig.Lister.ListPage(context.Background(), &query)
		if err == nil {
			names, err = c.appendMatches(names, page.Keys, &scan)
		}
		switch {
		case err != nil:
			return notApplied(c.s.front.NameNodes(err))
		case len(names) > maxArgs:
			return rediscmd.Unsupported("too many keys match; use SCAN")
		case page.Done:
			return resp.Array(names...)
		}
		query.First = page.Next
	}
	return notApplied(frontend.ErrShutdown)
}

// RunDBSize counts the readable keys of a small database, and estimates those of a large one.
func (c *conn) RunDBSize([][]byte) resp.Value {
	prefixes, ok := c.Grant.ReadablePrefixes([]byte(rediskey.Prefix(c.db)))
	if !ok {
		return c.deny("read these keys")
	}
	listPage := func(ctx context.Context, q *kv.List) (kv.Page, error) {
		page, err := c.s.frontConfig.Lister.ListPage(ctx, q)
		// A listing may omit the keys of other databases (List.Except), but need not.
		isInOtherDB := func(k kv.Listed) bool { return c.db == 0 && rediskey.IsReserved(k.Key) }
		page.Keys = slices.DeleteFunc(page.Keys, isInOtherDB)
		return page, err
	}
	count, err := listing.Estimate(context.Background(), listPage, c.newListing(prefixes))
	if err != nil {
		return notApplied(c.s.front.NameNodes(err))
	}
	return resp.Int(count.Keys)
}
