package rediscmd

import (
	"bytes"
	"math"
	"slices"
	"sort"
	"strconv"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements ZADD and the other commands for Redis sorted sets, except those on ranges (range.go). A
// sorted set is a collection (collection.go) that is stored in the order of its scores.

// parseScore rejects NaN and underscores, which strconv.ParseFloat accepts but Redis does not.
func parseScore(arg []byte) (float64, bool) {
	score, err := strconv.ParseFloat(string(arg), 64)
	return score, err == nil && !math.IsNaN(score) && bytes.IndexByte(arg, '_') < 0
}

// zaddOptions are the options of ZADD.
type zaddOptions struct {
	nx   bool // Only add new members
	xx   bool // Only update existing members
	gt   bool // Update a score only if it rises
	lt   bool // Update a score only if it falls
	ch   bool // Count the changed members as well as the added ones
	incr bool // Add to the score, and return the new one
}

// parse returns the arguments that follow the options.
func (o *zaddOptions) parse(args [][]byte) [][]byte {
	for ; len(args) > 0; args = args[1:] {
		switch Keyword(args[0]) {
		case "nx":
			o.nx = true
		case "xx":
			o.xx = true
		case "gt":
			o.gt = true
		case "lt":
			o.lt = true
		case "ch":
			o.ch = true
		case "incr":
			o.incr = true
		default:
			return args
		}
	}
	return nil
}

func (o *zaddOptions) check(pairs [][]byte) (failure resp.Value) {
	switch {
	case len(pairs) == 0 || len(pairs)%2 != 0:
		return SyntaxError
	case o.nx && o.xx:
		return resp.Error("ERR XX and NX options at the same time are not compatible")
	case o.gt && o.lt, o.nx && (o.gt || o.lt):
		return resp.Error("ERR GT, LT, and/or NX options at the same time are not compatible")
	case o.incr && len(pairs) > 2:
		return resp.Error("ERR INCR option supports a single increment-element pair")
	}
	return resp.Null
}

// runZAdd returns ZADD, or ZINCRBY if incr is set.
func runZAdd(defaults zaddOptions) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		o := defaults
		pairs := o.parse(args[2:])
		if failure := o.check(pairs); failure.IsError() {
			return failure
		}
		var members [][]byte
		var scores []float64
		for pair := range slices.Chunk(pairs, 2) {
			score, ok := parseScore(pair[0])
			if !ok {
				return notFloat
			}
			scores = append(scores, score)
			members = append(members, pair[1])
		}
		return k.withCollection(sortedSetType, func(c *collection) resp.Value {
			return o.addMembers(c, members, scores)
		})
	}
}

// forbidsUpdate reports whether an existing member must keep its old score.
func (o *zaddOptions) forbidsUpdate(old, score float64) bool {
	switch {
	case o.gt && score <= old, o.lt && score >= old:
		return true
	}
	return o.nx
}

func (o *zaddOptions) addMembers(c *collection, members [][]byte, scores []float64) resp.Value {
	var inserted []rediskey.Scored
	var removed []int           // The old positions of the inserted members
	indexes := map[string]int{} // Into inserted, because a request may repeat a member
	var count int64
	var reply resp.Value
	for i, position := range c.findEach(members) {
		index, isInserted := indexes[string(members[i])]
		exists := isInserted || position >= 0
		var old float64
		if isInserted {
			old = inserted[index].Score
		} else if exists {
			old = c.Score(position)
		}
		score := scores[i]
		if o.incr && exists {
			score += old
		}
		switch {
		case !exists && o.xx, exists && o.forbidsUpdate(old, score):
			continue
		case math.IsNaN(score):
			return resp.Error("ERR resulting score is not a number (NaN)")
		case o.incr:
			reply = resp.Double(score)
		case !exists, o.ch && score != old:
			count++
		}
		if isInserted {
			inserted[index].Score = score
		} else if !exists || score != old {
			indexes[string(members[i])] = len(inserted)
			inserted = append(inserted, rediskey.Scored{Member: members[i], Score: score})
			removed = append(removed, position)
		}
	}
	if !o.incr {
		reply = resp.Int(count)
	}
	if len(inserted) == 0 {
		return reply
	}
	return c.store(c.mergeScored(inserted, removed), reply)
}

// mergeScored returns the encoding of the sorted set after a change. removed holds the old positions of the inserted
// members. A new member has the position -1, which is ignored.
func (c *collection) mergeScored(inserted []rediskey.Scored, removed []int) []byte {
	slices.SortFunc(inserted, rediskey.Scored.Compare)
	slices.Sort(removed)
	parts := make([][]byte, 0, 2*len(inserted)+len(removed)+1)
	rest := c.all()
	for _, entry := range inserted {
		next := rest.start + sort.Search(rest.len(), func(i int) bool {
			return entry.Compare(rediskey.Scored{Member: c.Member(rest.start + i), Score: c.Score(rest.start + i)}) < 0
		})
		parts = c.appendExcept(parts, span{rest.start, next}, removed)
		parts = append(parts, rediskey.AppendScored(nil, entry))
		rest.start = next
	}
	return bytes.Join(c.appendExcept(parts, rest, removed), nil)
}

func runZRank(dir direction) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		withScore := len(args) == 4 && Keyword(args[3]) == "withscore"
		if len(args) > 3 && !withScore {
			return SyntaxError
		}
		return k.withCollection(sortedSetType, func(c *collection) resp.Value {
			position := c.Find(args[2])
			switch {
			case position < 0 && withScore:
				return resp.NullArray
			case position < 0:
				return resp.Null
			}
			rank := resp.Int(int64(c.all().at(position, dir)))
			if withScore {
				return resp.Array(rank, c.detailAt(position))
			}
			return rank
		})
	}
}

func runZPop(dir direction) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		count, failure := parseCount(args)
		if failure.IsError() {
			return failure
		}
		return k.withCollection(sortedSetType, func(c *collection) resp.Value {
			popped := c.all().takeEnd(count, dir)
			reply := c.listSpan(popped, dir, true /* withDetails */)
			if len(args) == 2 {
				// Without a count, the reply is flat. listSpan returns pairs, which RESP3 would nest.
				reply = resp.Array(reply.Elems...)
			}
			return c.splice(popped, nil, reply)
		})
	}
}
