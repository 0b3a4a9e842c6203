package rediscmd

import (
	"bytes"
	"sort"

	"unkai/internal/core/resp"
)

// This file resolves the ranges of Redis lists and sorted sets, and implements ZRANGE and its variants. A range
// is given by position (rank), by score, or by the members' bytes (lex). It resolves to a span of positions in a
// collection (collection.go).

// rangeKind is the meaning of the two bounds of a range.
type rangeKind uint8

const (
	byRank rangeKind = iota
	byScore
	byLex
)

// bound reports whether the member at a position of a sorted set lies above a boundary. A member that
// equals the limit is above an inclusive minimum and an exclusive maximum.
type bound func(c *collection, i int) bool

// parseScoreBound returns nil if arg is invalid.
func parseScoreBound(arg []byte, isMax bool) bound {
	arg, isExclusive := bytes.CutPrefix(arg, []byte("("))
	limit, ok := parseScore(arg)
	if !ok && len(arg) > 0 { // Redis treats an empty bound as 0
		return nil
	}
	limitIsAbove := isExclusive == isMax
	return func(c *collection, i int) bool {
		score := c.Score(i)
		return score > limit || (score == limit && limitIsAbove)
	}
}

// parseLexBound returns nil if arg is invalid.
func parseLexBound(arg []byte, isMax bool) bound {
	switch {
	case string(arg) == "-", string(arg) == "+":
		return func(*collection, int) bool { return arg[0] == '-' }
	case len(arg) == 0, arg[0] != '(' && arg[0] != '[':
		return nil
	}
	isExclusive := arg[0] == '('
	limitIsAbove := isExclusive == isMax
	return func(c *collection, i int) bool {
		order := bytes.Compare(c.Member(i), arg[1:])
		return order > 0 || (order == 0 && limitIsAbove)
	}
}

// withRange parses two bounds, and calls run with the members between them.
// flags are the item flags of the Redis type that the key must have if it exists.
func (k *Key) withRange(
	flags uint32, kind rangeKind, low, high []byte, run func(*collection, span) resp.Value,
) resp.Value {
	if kind == byRank {
		first, firstOK := ParseInt(low)
		last, lastOK := ParseInt(high)
		if !firstOK || !lastOK {
			return NotInteger
		}
		return k.withCollection(flags, func(c *collection) resp.Value { return run(c, c.resolveRanks(first, last)) })
	}
	parse, invalid := parseScoreBound, "ERR min or max is not a float"
	if kind == byLex {
		parse, invalid = parseLexBound, "ERR min or max not valid string range item"
	}
	isAboveMin, isAboveMax := parse(low, false /* isMax */), parse(high, true /* isMax */)
	if isAboveMin == nil || isAboveMax == nil {
		return resp.Error(invalid)
	}
	return k.withCollection(flags, func(c *collection) resp.Value {
		start := sort.Search(c.Len(), func(i int) bool { return isAboveMin(c, i) })
		end := sort.Search(c.Len(), func(i int) bool { return isAboveMax(c, i) })
		return run(c, span{start, max(start, end)})
	})
}

// requireRange adapts a command whose arguments are a key and two bounds.
func requireRange(flags uint32, kind rangeKind, run func(*collection, span) resp.Value) RunFunc {
	return func(k *Key, args [][]byte) resp.Value { return k.withRange(flags, kind, args[2], args[3], run) }
}

func runCountRange(_ *collection, s span) resp.Value { return resp.Int(int64(s.len())) }

func runRemoveRange(c *collection, s span) resp.Value { return c.splice(s, nil, runCountRange(c, s)) }

// rangeQuery holds the options of ZRANGE and its older variants.
type rangeQuery struct {
	kind       rangeKind
	dir        direction
	withScores bool
	offset     int64
	count      int64 // Negative for all
}

func (q *rangeQuery) parse(options [][]byte) (failure resp.Value) {
	isZRange := q.kind == byRank && q.dir == forward // The names of the older variants set the kind or the direction
	for ; len(options) > 0; options = options[1:] {
		switch name := Keyword(options[0]); {
		case name == "withscores":
			q.withScores = true
		case name == "limit" && len(options) > 2:
			var offsetOK, countOK bool
			q.offset, offsetOK = ParseInt(options[1])
			q.count, countOK = ParseInt(options[2])
			if !offsetOK || !countOK {
				return NotInteger
			}
			options = options[2:]
		case name == "rev" && isZRange && q.dir == forward:
			q.dir = backward
		case name == "byscore" && isZRange && q.kind == byRank:
			q.kind = byScore
		case name == "bylex" && isZRange && q.kind == byRank:
			q.kind = byLex
		default:
			return SyntaxError
		}
	}
	switch {
	case q.kind == byRank && q.count != -1:
		return resp.Error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
	case q.kind == byLex && q.withScores:
		return resp.Error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
	}
	return resp.Null
}

// listRange returns the reply for the members between the query's bounds.
func (q *rangeQuery) listRange(c *collection, s span) resp.Value {
	switch {
	case q.kind == byRank && q.dir == backward:
		s = span{c.Len() - s.end, c.Len() - s.start}
	case q.kind == byRank:
	case q.offset < 0 || q.offset > int64(s.len()):
		s = span{}
	default:
		s = s.takeEnd(int64(s.len())-q.offset, !q.dir) // Skips offset members by keeping the opposite end
	}
	if q.count >= 0 {
		s = s.takeEnd(q.count, q.dir)
	}
	return c.asWholeReply().listSpan(s, q.dir, q.withScores)
}

func runZRange(kind rangeKind, dir direction) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		q := rangeQuery{kind: kind, dir: dir, count: -1}
		if failure := q.parse(args[4:]); failure.IsError() {
			return failure
		}
		low, high := args[2], args[3]
		if q.dir == backward && q.kind != byRank {
			low, high = high, low
		}
		return k.withRange(sortedSetType, q.kind, low, high, q.listRange)
	}
}
