package admin

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/kv"
)

// A lister never divides the keys with one hash, such as those of a hash tag, so its page can exceed the limit.
// This file cuts such a page. The cursor then also has the last key, and the next request skips the keys up to it.
// The lister (frontend.Lister) returns the keys for GET /v1/keys in hash order.

// defaultPageKeys is the default of the parameter "limit".
const defaultPageKeys = 10_000

// listCursor is the position at which a page starts.
type listCursor struct {
	hash uint64
	// afterKey is the last key with that hash that the client has received, or empty.
	afterKey []byte
}

// String returns HASH or HASH.KEY, both in hexadecimal.
func (c listCursor) String() string {
	if len(c.afterKey) == 0 {
		return fmt.Sprintf("%016x", c.hash)
	}
	return fmt.Sprintf("%016x.%x", c.hash, c.afterKey)
}

// parseCursor parses a listCursor. "-LAST" may follow, to end the listing early.
func parseCursor(text string) (start listCursor, last uint64, ok bool) {
	startText, lastText, hasLast := strings.Cut(text, "-")
	hashText, keyText, _ := strings.Cut(startText, ".")
	key, err := hex.DecodeString(keyText)
	if err != nil {
		return start, 0, false
	}
	start.afterKey = key
	start.hash, ok = parseHash(hashText)
	if !ok || !hasLast {
		return start, 0, ok
	}
	last, ok = parseHash(lastText)
	return start, last, ok && last >= max(start.hash, 1) // A last of 0 would mean no end.
}

// parseHash parses exactly 16 hexadecimal digits.
func parseHash(text string) (uint64, bool) {
	hash, err := strconv.ParseUint(text, 16, 64)
	return hash, err == nil && len(text) == 16
}

// cutPage returns up to limit keys of p that follow start. It also returns the next cursor, or "" after the last page.
func cutPage(p *kv.Page, start listCursor, limit int) (keys []kv.Listed, next string) {
	keys = slices.DeleteFunc(p.Keys, func(k kv.Listed) bool {
		return k.Hash == start.hash && bytes.Compare(k.Key, start.afterKey) <= 0
	})
	switch {
	case len(keys) > limit:
		slices.SortFunc(keys, func(a, b kv.Listed) int {
			return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
		})
		last := &keys[limit-1]
		return keys[:limit], listCursor{hash: last.Hash, afterKey: last.Key}.String()
	case p.Done:
		return keys, ""
	}
	return keys, listCursor{hash: p.Next}.String()
}
