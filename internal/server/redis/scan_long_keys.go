package redis

import (
	"bytes"
	"errors"
	"fmt"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
)

var errNameNotStored = errors.New("the pattern depends on the end of a name that is too long to be stored")

// matchName reports whether a pattern matches a stored key of the connection's database, and returns the key's name.
//
// Of a long key, only the start of the name is stored, followed by a digest of rediskey.DigestLen bytes
// (rediskey.Encode). If the result depends on the rest, matchName returns an error, because a client that invalidates
// keys by a pattern must not miss one.
func (c *conn) matchName(m *rediscmd.Matcher, p rediscmd.Pattern, stored []byte) (name []byte, ok bool, err error) {
	name, ok = rediskey.Decode(c.db, stored)
	if !ok {
		return nil, false, nil
	}
	if len(name) < rediskey.DigestLen || !rediskey.MayBeShortened(c.s.addKeyPrefix(stored)) {
		return name, m.Matches(p, name), nil
	}
	if literal, isLiteral := p.Literal(); isLiteral {
		key, err := rediskey.EncodeUnder(c.s.KeyPrefix, c.db, literal)
		return literal, err == nil && bytes.Equal(key, stored), nil
	}
	start := name[:len(name)-rediskey.DigestLen]
	switch {
	case p.EndsWithStar() && m.Matches(p, start):
		return name, true, nil
	case !p.MayMatchLonger(start, len(name)):
		return name, m.Matches(p, name), nil // The key may have exactly this name
	}
	return nil, false, fmt.Errorf("%w (%.40q...); match the start of the name, as in PREFIX*, or the whole name",
		errNameNotStored, start)
}
