package rediscmd

import (
	"bytes"
	"math"
	"slices"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements the commands for Redis lists. collection.go defines the operations on the encoded members.
// The direction forward stands for a list's left end, and backward for its right end. A missing key is an empty
// collection. The methods splice and store write the list, and delete the key if no member is left. They return the
// given reply, or an error if they refuse the write.

// runPush returns LPUSH for the direction forward, and RPUSH for backward. LPUSH puts each argument before the previous
// one, so it encodes them in reverse. takeEnd(0, dir) is the empty span at the end that receives them.
func runPush(dir direction) RunFunc {
	return requireType(listType, func(c *collection, args [][]byte) resp.Value {
		pushed := span{2, len(args)}
		var encoded []byte
		for i := range pushed.len() {
			encoded = rediskey.AppendMembers(encoded, args[pushed.at(i, !dir)])
		}
		return c.splice(c.all().takeEnd(0, dir), encoded, resp.Int(int64(c.Len()+pushed.len())))
	})
}

func runPushX(dir direction) RunFunc {
	push := runPush(dir)
	return func(k *Key, args [][]byte) resp.Value {
		if !k.Exists {
			return resp.Int(0)
		}
		return push(k, args)
	}
}

func runPop(dir direction) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		count, failure := parseCount(args)
		switch {
		case len(args) > 3:
			return WrongArity(Keyword(args[0]))
		case failure.IsError():
			return failure
		case len(args) == 3 && !k.Exists:
			return resp.NullArray
		}
		return k.withCollection(listType, func(c *collection) resp.Value {
			popped := c.all().takeEnd(count, dir)
			reply := c.listSpan(popped, dir, false /* withDetails */)
			if len(args) == 2 {
				reply = firstOrNull(reply)
			}
			return c.splice(popped, nil, reply)
		})
	}
}

func runLIndex(c *collection, args [][]byte) resp.Value {
	index, ok := ParseInt(args[2])
	if !ok && c.key.Exists { // For an absent key, Redis returns null before it parses the index
		return NotInteger
	}
	return firstOrNull(c.listSpan(c.resolveRanks(index, index), forward, false /* withDetails */))
}

func runLSet(c *collection, args [][]byte) resp.Value {
	index, ok := ParseInt(args[2])
	replaced := c.resolveRanks(index, index)
	switch {
	case !c.key.Exists:
		return NoSuchKey
	case !ok:
		return NotInteger
	case replaced.len() == 0:
		return resp.Error("ERR index out of range")
	}
	return c.splice(replaced, rediskey.AppendMembers(nil, args[3]), resp.OK)
}

func runLRange(c *collection, s span) resp.Value {
	return c.asWholeReply().listSpan(s, forward, false /* withDetails */)
}

func runLTrim(c *collection, s span) resp.Value { return c.store(c.Slice(s.start, s.end), resp.OK) }

func runLInsert(k *Key, args [][]byte) resp.Value {
	offset := slices.Index([]string{"before", "after"}, Keyword(args[2]))
	switch {
	case offset < 0:
		return SyntaxError
	case !k.Exists:
		return resp.Int(0)
	}
	return k.withCollection(listType, func(c *collection) resp.Value {
		pivot := c.Find(args[3])
		if pivot < 0 {
			return resp.Int(-1)
		}
		inserted := rediskey.AppendMembers(nil, args[4])
		return c.splice(span{pivot + offset, pivot + offset}, inserted, resp.Int(int64(c.Len()+1)))
	})
}

// listSearch selects some of the positions of a member in a list.
type listSearch struct {
	dir    direction
	skip   int64 // Matches
	count  int64 // Of the results; 0 means all
	maxLen int64 // Of the searched part; 0 means all
}

func (s listSearch) find(c *collection, member []byte) (positions []int) {
	searched := c.all()
	if s.maxLen > 0 {
		searched = searched.takeEnd(s.maxLen, s.dir)
	}
	for i := 0; i < searched.len() && (s.count == 0 || int64(len(positions)) < s.count); i++ {
		switch position := searched.at(i, s.dir); {
		case !bytes.Equal(c.Member(position), member):
		case s.skip > 0:
			s.skip--
		default:
			positions = append(positions, position)
		}
	}
	return positions
}

// splitSign returns the magnitude of a number that counts from the end if it is negative.
func splitSign(n int64) (int64, direction) {
	if n < 0 {
		return -max(n, -math.MaxInt64), backward
	}
	return n, forward
}

func runLRem(k *Key, args [][]byte) resp.Value {
	count, ok := ParseInt(args[2])
	if !ok {
		return NotInteger
	}
	var search listSearch
	search.count, search.dir = splitSign(count)
	return k.withCollection(listType, func(c *collection) resp.Value {
		positions := search.find(c, args[3])
		return c.removeAt(positions, resp.Int(int64(len(positions))))
	})
}

func parseListSearch(options [][]byte) (search listSearch, hasCount bool, failure resp.Value) {
	search.count = 1
	for pair := range slices.Chunk(options, 2) {
		n, ok := ParseInt(pair[len(pair)-1])
		switch name := Keyword(pair[0]); {
		case len(pair) < 2, name != "rank" && name != "count" && name != "maxlen":
			return search, false, SyntaxError
		case name == "rank" && !ok:
			return search, false, NotInteger
		case name == "rank" && n == 0:
			return search, false, resp.Error("ERR RANK can't be zero: use 1 to start from the first match, " +
				"2 from the second ... or use negative to start from the end of the list")
		case name == "rank" && n == math.MinInt64:
			return search, false, resp.Error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
		case name == "rank":
			n, search.dir = splitSign(n)
			search.skip = n - 1
		case !ok || n < 0:
			return search, false, resp.Error("ERR " + string(bytes.ToUpper(pair[0])) + " can't be negative")
		case name == "count":
			search.count, hasCount = n, true
		default:
			search.maxLen = n
		}
	}
	return search, hasCount, resp.Null
}

func runLPos(k *Key, args [][]byte) resp.Value {
	search, hasCount, failure := parseListSearch(args[3:])
	if failure.IsError() {
		return failure
	}
	return k.withCollection(listType, func(c *collection) resp.Value {
		positions := search.find(c, args[2])
		if !k.reserveElems(len(positions), 0) {
			return resp.Null // The caller's Memory has refused, so the caller discards this reply
		}
		reply := resp.Array(make([]resp.Value, len(positions))...)
		for i, position := range positions {
			reply.Elems[i] = resp.Int(int64(position))
		}
		if !hasCount {
			return firstOrNull(reply)
		}
		return reply
	})
}

var listEnds = map[string]direction{"left": forward, "right": backward}

// rotateList moves the member at one end of a list to an end of the same list.
func (k *Key) rotateList(from, to direction) resp.Value {
	return k.withCollection(listType, func(c *collection) resp.Value {
		moved := c.all().takeEnd(1, from)
		head := moved.start // The position of the new first member
		switch from {
		case to:
			head = 0
		case forward:
			head = moved.end
		}
		rotated := slices.Concat(c.Slice(head, c.Len()), c.Slice(0, head))
		return c.store(rotated, firstOrNull(c.listSpan(moved, from, false)))
	})
}
