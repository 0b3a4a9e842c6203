package rediscmd

import (
	"bytes"
	"slices"
	"strconv"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file holds what the commands for Redis lists, sets, sorted sets and hashes share. Such a collection is a
// single encoded value (rediskey.Collection). A command addresses members by position, and stores a whole new value.
// A member's detail is its score in a sorted set, and its field's value in a hash.

// maxRepeatedPicks limits a reply whose size does not depend on the collection.
// Without it, one short request with a negative count could exhaust the memory.
// A request for more picks gets an error.
const maxRepeatedPicks = 1 << 16

var notPositive = resp.Error("ERR value is out of range, must be positive")

// collection is the list, set, sorted set or hash of a key at the start of a command. That of an absent key is
// empty. A command ends with at most one change.
type collection struct {
	rediskey.Collection
	key          *Key
	isWholeReply bool // See asWholeReply
}

// span is a range of positions that excludes end.
type span struct {
	start int
	end   int
}

func (s span) len() int { return s.end - s.start }

// withCollection calls run if the key is absent or has the type that flags mark.
func (k *Key) withCollection(flags uint32, run func(c *collection) resp.Value) resp.Value {
	if k.Exists && k.Flags != flags {
		return wrongType
	}
	if k.decoded != nil { // The caller of a read has supplied the collection from its cache
		return run(&collection{Collection: *k.decoded, key: k})
	}
	decoded, err := rediskey.DecodeCollection(flags, k.Value)
	if err != nil {
		return resp.Error("ERR " + err.Error())
	}
	return run(&collection{Collection: decoded, key: k})
}

// requireType adapts a command that checks the key's type before its arguments.
func requireType(flags uint32, run func(*collection, [][]byte) resp.Value) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		return k.withCollection(flags, func(c *collection) resp.Value { return run(c, args) })
	}
}

func (c *collection) all() span { return span{0, c.Len()} }

// store replaces the members, and returns reply or an error. It deletes a key without members.
func (c *collection) store(value []byte, reply resp.Value) resp.Value {
	if len(value) == 0 {
		c.key.remove()
		return reply
	}
	reply = c.key.update(value, reply)
	if !reply.IsError() {
		c.key.Flags = c.Flags
	}
	return reply
}

// splice replaces a span with encoded members, and returns reply or an error.
func (c *collection) splice(s span, inserted []byte, reply resp.Value) resp.Value {
	switch {
	case len(inserted) == 0 && s.len() == 0:
		return reply
	case len(inserted) == 0 && s.start == 0: // A sliding window needs no copy
		return c.store(c.Slice(s.end, c.Len()), reply)
	}
	return c.store(bytes.Join([][]byte{c.Slice(0, s.start), inserted, c.Slice(s.end, c.Len())}, nil), reply)
}

// removeAt removes the members at distinct positions, and returns reply or an error.
func (c *collection) removeAt(positions []int, reply resp.Value) resp.Value {
	if len(positions) == 0 {
		return reply
	}
	slices.Sort(positions)
	return c.store(bytes.Join(c.appendExcept(nil, c.all(), positions), nil), reply)
}

// appendExcept appends the parts of the encoding that hold a span, except the members at the sorted positions.
// bytes.Join turns parts into a value, because it does not clear the memory first.
func (c *collection) appendExcept(parts [][]byte, s span, positions []int) [][]byte {
	i, _ := slices.BinarySearch(positions, s.start)
	for ; i < len(positions) && positions[i] < s.end; i++ {
		parts = append(parts, c.Slice(s.start, positions[i]))
		s.start = positions[i] + 1
	}
	return append(parts, c.Slice(s.start, s.end))
}

// maxSearches is the number of members up to which a search for each is faster than one pass with a map.
const maxSearches = 8

// findEach returns the position of each member in a set, sorted set or hash, or -1.
func (c *collection) findEach(members [][]byte) []int {
	positions := make([]int, len(members))
	if len(members) <= maxSearches || c.IsIndexed() {
		for i, member := range members {
			positions[i] = c.Find(member)
		}
		return positions
	}
	found := make(map[string]int, len(members))
	for _, member := range members {
		found[string(member)] = -1
	}
	for i := range c.Len() { // A member that was not requested reads as 0, and is skipped
		if member := c.Member(i); found[string(member)] < 0 {
			found[string(member)] = i
		}
	}
	for i, member := range members {
		positions[i] = found[string(member)]
	}
	return positions
}

// resolveRanks converts inclusive positions, of which negative ones count from the end.
func (c *collection) resolveRanks(first, last int64) span {
	n := int64(c.Len())
	if first < 0 {
		first = max(first+n, 0)
	}
	if last < 0 {
		last += n
	}
	if first > last || first >= n {
		return span{}
	}
	return span{int(first), int(min(last, n-1)) + 1}
}

// takeEnd returns up to count positions at one end of s.
func (s span) takeEnd(count int64, dir direction) span {
	n := int(min(count, int64(s.len())))
	if dir == backward {
		return span{s.end - n, s.end}
	}
	return span{s.start, s.start + n}
}

// direction is the order in which a command visits the members.
type direction bool

const (
	forward  direction = false
	backward direction = true
)

// at returns the i-th position of s in a direction.
func (s span) at(i int, dir direction) int {
	if dir == backward {
		return s.end - 1 - i
	}
	return s.start + i
}

// detailAt returns the detail of the member at a position, which may be -1.
func (c *collection) detailAt(position int) resp.Value {
	switch {
	case position < 0:
		return resp.Null
	case c.Flags == hashType:
		return resp.Bulk(c.FieldValue(position))
	}
	return resp.Double(c.Score(position))
}

// countScores returns how many of n details are scores, whose text needs memory.
func (c *collection) countScores(n int) int {
	if c.Flags == sortedSetType {
		return n
	}
	return 0
}

// listEach returns one element for each requested member. describe gets the position -1 for a missing one.
func (c *collection) listEach(members [][]byte, describe func(position int) resp.Value) resp.Value {
	if !c.key.reserveElems(len(members), c.countScores(len(members))) {
		return resp.Null // The caller's Memory has refused, so the caller discards this reply
	}
	elems := make([]resp.Value, len(members))
	for i, position := range c.findEach(members) {
		elems[i] = describe(position)
	}
	return resp.Array(elems...)
}

// listMembers returns an array of n members, whose positions at supplies.
func (c *collection) listMembers(n int, withDetails bool, at func(int) int) resp.Value {
	if !withDetails {
		return resp.Array(c.listElems(n, 0, func(i int) resp.Value { return resp.Bulk(c.Member(at(i))) })...)
	}
	return resp.Pairs(c.listElems(2*n, c.countScores(n), func(i int) resp.Value {
		if i%2 == 0 {
			return resp.Bulk(c.Member(at(i / 2)))
		}
		return c.detailAt(at(i / 2))
	})...)
}

func (c *collection) listSpan(s span, dir direction, withDetails bool) resp.Value {
	return c.listMembers(s.len(), withDetails, func(i int) int { return s.at(i, dir) })
}

func (c *collection) listPositions(positions []int, withDetails bool) resp.Value {
	return c.listMembers(len(positions), withDetails, func(i int) int { return positions[i] })
}

func firstOrNull(array resp.Value) resp.Value {
	if len(array.Elems) == 0 {
		return resp.Null
	}
	return array.Elems[0]
}

// parseCount parses the optional count of a pop, which is 1 by default.
func parseCount(args [][]byte) (count int64, failure resp.Value) {
	switch {
	case len(args) == 2:
		return 1, resp.Null
	case len(args) > 3:
		return 0, SyntaxError
	}
	if count, ok := ParseInt(args[2]); ok && count >= 0 {
		return count, resp.Null
	}
	return 0, notPositive
}

// nextRandom returns a number below n from the SplitMix64 sequence.
func (e *Env) nextRandom(n int) int {
	e.Seed += 0x9e3779b97f4a7c15
	x := (e.Seed ^ e.Seed>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return int((x ^ x>>31) % uint64(n))
}

// pickRandom returns up to count distinct positions below n. A negative count allows repetitions.
func (e *Env) pickRandom(n int, count int64) (positions []int) {
	for ; count < 0 && n > 0; count++ {
		positions = append(positions, e.nextRandom(n))
	}
	if count == 1 && n > 0 {
		return []int{e.nextRandom(n)}
	}
	// Selection sampling: with count picks left for n-i positions, the next one has the probability count/(n-i).
	for i := 0; i < n && count > 0; i++ {
		if int64(e.nextRandom(n-i)) < count {
			positions = append(positions, i)
			count--
		}
	}
	return positions
}

// parsePicks parses the optional count of a random choice. One more argument may follow if hasOption is set.
func parsePicks(args [][]byte, hasOption bool) (count int64, failure resp.Value) {
	count, ok := int64(1), true
	if len(args) > 2 {
		count, ok = ParseInt(args[2])
	}
	switch {
	case !ok:
		return 0, NotInteger
	case len(args) > 3 && !hasOption:
		return 0, SyntaxError
	case count < -maxRepeatedPicks:
		return 0, Unsupported("value is out of range, must be at least " + strconv.Itoa(-maxRepeatedPicks))
	}
	return count, resp.Null
}

// runRandMember returns SRANDMEMBER, ZRANDMEMBER or HRANDFIELD. option requests the details, and is "" for a set.
func runRandMember(flags uint32, option string) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		withDetails := option != "" && len(args) == 4 && Keyword(args[3]) == option
		count, failure := parsePicks(args, withDetails)
		if failure.IsError() {
			return failure
		}
		return k.withCollection(flags, func(c *collection) resp.Value {
			picked := c.listPositions(k.pickRandom(c.Len(), count), withDetails)
			if len(args) == 2 {
				return firstOrNull(picked)
			}
			return picked
		})
	}
}

func runLen(c *collection, _ [][]byte) resp.Value { return resp.Int(int64(c.Len())) }

// runRemove is SREM, ZREM and HDEL.
func runRemove(c *collection, args [][]byte) resp.Value {
	positions := slices.DeleteFunc(c.findEach(args[2:]), func(i int) bool { return i < 0 })
	slices.Sort(positions)
	positions = slices.Compact(positions)
	return c.removeAt(positions, resp.Int(int64(len(positions))))
}

// runHasMember is SISMEMBER and HEXISTS.
func runHasMember(c *collection, args [][]byte) resp.Value { return resp.Bool(c.Find(args[2]) >= 0) }

// runGetDetail is ZSCORE and HGET.
func runGetDetail(c *collection, args [][]byte) resp.Value { return c.detailAt(c.Find(args[2])) }

// runGetDetails is ZMSCORE and HMGET.
func runGetDetails(c *collection, args [][]byte) resp.Value { return c.listEach(args[2:], c.detailAt) }

// runScanDetails returns ZSCAN or HSCAN. option omits the details.
func runScanDetails(flags uint32, option string) RunFunc {
	return requireType(flags, func(c *collection, args [][]byte) resp.Value {
		return scanElements(c.listSpan(c.all(), forward, true /* withDetails */).Elems, 2 /* width */, option, args)
	})
}
