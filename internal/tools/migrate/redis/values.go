package redis

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/tools/migrate/records"
)

// For each page of keys, a Client pipelines requests for their types, then for their sizes, and then for their values
// in chunks. A key that changes in between may be read wrongly, so the caller must detect writes itself.

const (
	maxMembers = 1 << 20 // Reading a larger collection would block the source for seconds
	// replyOverhead covers the framing of a value or member, and a number that Redis stores in binary.
	replyOverhead = 48
	// memberOverhead exceeds the memory that Redis needs for a member, apart from its bytes.
	memberOverhead = 256
	unknownSize    = -1
	kindAbsent     = "none"
	kindString     = "string"
)

// Key is the state of one key of the source. If Record and Err are nil, the key does not exist.
type Key struct {
	Database int
	Name     string
	Stored   []byte // The key in Unkai, which includes the database; nil if Unkai cannot have the key
	Kind     string // The Redis type
	Record   *records.Record
	Err      error // Why the key cannot be copied

	length int64 // In bytes or members
	size   int64 // The estimated size of the reply with the value, or unknownSize
}

// NewAbsentKey returns a Key that does not exist.
func (c *Client) NewAbsentKey(db int, name string) Key {
	stored, _ := rediskey.EncodeUnder(c.GatewayPrefix, db, []byte(name)) // An absent key needs no name in Unkai
	return Key{Database: db, Name: name, Stored: stored, Kind: kindAbsent}
}

// String describes the key for a message.
func (k *Key) String() string { return fmt.Sprintf("%.100q in database %d", k.Name, k.Database) }

func (k *Key) isReadable() bool { return k.Err == nil && k.Kind != kindAbsent }

// supportedKinds describes how to read each Redis type. The commands omit the key.
var supportedKinds = map[string]struct {
	lengthCommand string // Returns the length, in bytes or members
	readCommand   []string
	scanCommand   string // Reads a piece by cursor. If it is empty, readCommand accepts other positions
	maxLength     int64
	flags         uint32 // The client flags that mark the type in Unkai
}{
	kindString: {"STRLEN", []string{"GET"}, "", kv.MaxValueLen, 0},
	"hash":     {"HLEN", []string{"HGETALL"}, "HSCAN", maxMembers, rediskey.HashFlags},
	"list":     {"LLEN", []string{"LRANGE", "0", "-1"}, "", maxMembers, rediskey.ListFlags},
	"set":      {"SCARD", []string{"SMEMBERS"}, "SSCAN", maxMembers, rediskey.SetFlags},
	"zset":     {"ZCARD", []string{"ZRANGE", "0", "-1", "WITHSCORES"}, "", maxMembers, rediskey.SortedSetFlags},
}

// ReadKeys yields the state of each named key of a database, in order. An error ends the sequence, and leaves the
// Client unusable. The caller must not use the Client during the iteration.
func (c *Client) ReadKeys(db int, names []string) iter.Seq2[*Key, error] {
	return func(yield func(*Key, error) bool) {
		for page := range slices.Chunk(names, c.pacing.keysPerPage()) {
			keys, err := c.describeKeys(db, page)
			for len(keys) > 0 && err == nil {
				var count int
				if count, err = c.readChunk(keys); err == nil {
					err = c.Refresh() // A server that has become a replica returns the keys of another
				}
				for i := 0; i < count && err == nil; i++ {
					key := keys[i]
					keys[i] = Key{} // Do not keep a page of values alive
					if !yield(&key, nil) {
						return
					}
				}
				keys = keys[count:]
			}
			if err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// describeKeys returns the keys with their types and sizes.
func (c *Client) describeKeys(db int, names []string) ([]Key, error) {
	if err := c.selectDatabase(db); err != nil {
		return nil, err
	}
	for _, name := range names {
		c.conn.queue("TYPE", name)
	}
	keys := make([]Key, len(names))
	for i, name := range names {
		reply, err := c.conn.receive()
		if isFatal(err) {
			return nil, err
		}
		key := &keys[i]
		*key = Key{Database: db, Name: name, Kind: cmp.Or(string(reply.Bytes), "unknown")}
		var nameErr error
		key.Stored, nameErr = rediskey.EncodeUnder(c.GatewayPrefix, db, []byte(name))
		switch _, isSupported := supportedKinds[key.Kind]; {
		case key.Kind == kindAbsent:
		case err != nil || nameErr != nil:
			key.Err = cmp.Or(err, nameErr)
		case !isSupported:
			key.Err = fmt.Errorf("the type %q is not supported", key.Kind)
		}
	}
	return keys, c.measureKeys(keys)
}

func (c *Client) measureKeys(keys []Key) error {
	for i := range keys {
		key := &keys[i]
		if !key.isReadable() {
			continue
		}
		c.conn.queue(supportedKinds[key.Kind].lengthCommand, key.Name)
		if key.Kind != kindString {
			c.conn.queue("MEMORY", "USAGE", key.Name, "SAMPLES", "0") // A sample could miss one large member
		}
	}
	for i := range keys {
		if !keys[i].isReadable() {
			continue
		}
		if err := c.receiveSize(&keys[i]); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) receiveSize(key *Key) error {
	length, err := c.conn.receive()
	if isFatal(err) {
		return err
	}
	key.Err, key.length, key.size = err, length.Int, length.Int+replyOverhead
	if key.length > supportedKinds[key.Kind].maxLength {
		key.Err = errTooLarge
	}
	if key.Kind == kindString {
		return nil
	}
	switch memory, err := c.conn.receive(); {
	case isFatal(err):
		return err
	case err != nil:
		key.size = unknownSize
	case memory.Int > 2*kv.MaxValueLen+memberOverhead*key.length:
		key.Err = errTooLarge
	default:
		key.size = memory.Int + replyOverhead*(key.length+1)
	}
	return nil
}

func (c *Client) needsPieces(key *Key) bool {
	isLarge := key.size == unknownSize || key.size > c.pacing.wholeValueBytes()
	return key.isReadable() && isLarge && c.pacing.isLimited()
}

// readChunk reads the values of one or more of the first keys, and returns their number.
func (c *Client) readChunk(keys []Key) (count int, err error) {
	if c.needsPieces(&keys[0]) {
		return 1, c.readInPieces(&keys[0])
	}
	budget := c.pacing.chunkBytes()
	for ; count < len(keys) && budget > 0 && !c.needsPieces(&keys[count]); count++ {
		key := &keys[count]
		if !key.isReadable() {
			continue
		}
		command := supportedKinds[key.Kind].readCommand
		c.conn.queue(slices.Concat(command[:1], []string{key.Name}, command[1:])...)
		c.queueExpiry(key)
		budget -= key.size
		if key.size == unknownSize {
			budget = 0
		}
	}
	for i := range count {
		key := &keys[i]
		if !key.isReadable() {
			continue
		}
		value, err := c.conn.receive()
		if isFatal(err) {
			return 0, err
		}
		key.Err = err
		if err := c.finishRecord(key, value); err != nil {
			return 0, err
		}
	}
	return count, nil
}

func (c *Client) queueExpiry(key *Key) {
	if c.hasExpireTime {
		c.conn.queue("PEXPIRETIME", key.Name)
	} else {
		c.conn.queue("PTTL", key.Name)
	}
}

// finishRecord receives the reply that queueExpiry has requested, and sets key.Record if the key still exists.
func (c *Client) finishRecord(key *Key, value resp.Value) error {
	const expiryOfAbsentKey = -2
	switch expiry, err := c.conn.receive(); {
	case isFatal(err):
		return err
	case key.Err != nil || err != nil:
		key.Err = cmp.Or(key.Err, err)
	case expiry.Kind != resp.KindInt:
		return errNotRESP
	case expiry.Int == expiryOfAbsentKey, value.Kind != resp.KindBulk && len(value.Elems) == 0:
		key.Kind = kindAbsent
	default:
		record := &records.Record{Key: key.Stored}
		record.Flags, record.Expiry = supportedKinds[key.Kind].flags, c.convertExpiry(expiry.Int)
		content, err := encodeValue(record.Flags, value)
		if err != nil {
			return err
		}
		record.SetPlainValue(content)
		key.Record = record
	}
	return nil
}

// convertExpiry returns the expiration time on the destination's clock, or 0 for none. millis is the reply that
// queueExpiry has requested: a time on the source's clock if c.hasExpireTime is set, and otherwise a TTL. A TTL counts
// from the arrival of its reply, so that the key does not expire early.
func (c *Client) convertExpiry(millis int64) int64 {
	const lastExpiry = 253402300799000 // The end of the year 9999, the last that an export can show
	if millis < 0 {
		return 0
	}
	base := (c.clockLag + c.ClockOffset).Milliseconds()
	if !c.hasExpireTime {
		base = time.Now().Add(c.ClockOffset).UnixMilli()
	}
	return max(1, min(base+min(millis, lastExpiry), lastExpiry))
}

// encodeValue converts the reply to a type's read command.
func encodeValue(flags uint32, reply resp.Value) ([]byte, error) {
	if (flags == rediskey.HashFlags || flags == rediskey.SortedSetFlags) && len(reply.Elems)%2 != 0 {
		return nil, errNotRESP
	}
	value := reply.Bytes
	if flags != rediskey.SortedSetFlags { // A hash is encoded as the list of its names and values
		for _, elem := range reply.Elems {
			value = rediskey.AppendMembers(value, elem.Bytes)
		}
		return value, nil
	}
	members := make([]rediskey.Scored, 0, len(reply.Elems)/2)
	for pair := range slices.Chunk(reply.Elems, 2) {
		score, err := strconv.ParseFloat(string(pair[1].Bytes), 64)
		if err != nil {
			return nil, errNotRESP
		}
		members = append(members, rediskey.Scored{Member: pair[0].Bytes, Score: score})
	}
	slices.SortFunc(members, rediskey.Scored.Compare) // The set may have changed between two pieces
	for _, member := range members {
		value = rediskey.AppendScored(value, member)
	}
	return value, nil
}
