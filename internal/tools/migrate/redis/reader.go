// Package redis reads the keys of a running Redis or Valkey as records.
//
// The reader scans one database at a time. For each page of keys it pipelines requests for their types, then for
// their sizes, and then for their values in chunks of limited size. The sizes keep the source from buffering
// gigabytes of replies. The reader never writes to the source.
//
// The [Source] is the server that is read. An [Assessment] lists what would keep its clients from using Unkai
// (check.go). Package rediskey maps its databases, hashes and collections to Unkai's items.
package redis

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"unkai"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/tools/migrate/records"
)

const (
	// keysPerPage is the COUNT of each SCAN.
	keysPerPage       = "1000"
	chunkBytes        = 4 << 20 // The estimated size of the values that are requested together
	assumedFieldBytes = 256     // Redis reports the size of a hash only in fields
	maxFields         = 1 << 20 // HGETALL of a larger hash would block the source for seconds
	// maxExamples keeps the report short. Beyond it, only the first skipped key of each type is listed.
	maxExamples = 10
	firstCursor = "0"
)

// Report describes what a Reader did not return.
type Report struct {
	Missing    int64            // Keys that expired or were deleted after the scan found them
	Unselected int64            // Keys outside Source.Database
	Skipped    map[string]int64 // Keys that cannot be copied, by Redis type
	Examples   []string         // The first skipped keys, quoted, with the reasons
	Caveats    []string         // Other reasons why the copy is incomplete
}

// Reader reads every key that exists from its start to its end, except those that Report counts. Like SCAN,
// it may return a key twice. The keys are not a snapshot of one point in time.
type Reader struct {
	Report Report
	// ClockOffset is added to the local time when a TTL becomes an expiration time.
	ClockOffset time.Duration

	conn        *conn
	databases   []database  // Not started yet
	database    int         // The one being read
	cursor      string      // Empty between databases
	waiting     []sourceKey // Keys of the current page whose values are not requested yet
	requested   []sourceKey // Keys whose values and TTLs are the next replies
	requestedAt time.Time   // Their TTLs count from this time
	scanned     int64
	total       int64

	maxPages int // Per database; 0 means all
	pages    int
}

// sourceKey is a key that the scan found in the current database.
type sourceKey struct {
	name   string
	stored []byte // The key in Unkai, which includes the database
	kind   string
	size   int64 // Estimated, in bytes
}

// supportedKinds describes how to read each Redis type.
var supportedKinds = map[string]struct {
	lengthCommand string   // Returns the length, in bytes or elements
	readCommand   []string // Without the key
	maxLength     int64
	unitBytes     int64  // The estimated bytes per unit of that length
	flags         uint32 // The client flags that mark the type in Unkai
}{
	"string": {"STRLEN", []string{"GET"}, unkai.MaxValueLen, 1, 0},
	"hash":   {"HLEN", []string{"HGETALL"}, maxFields, assumedFieldBytes, rediskey.HashFlags},
	"list":   {"LLEN", []string{"LRANGE", "0", "-1"}, maxFields, assumedFieldBytes, rediskey.ListFlags},
	"set":    {"SCARD", []string{"SMEMBERS"}, maxFields, assumedFieldBytes, rediskey.SetFlags},
	"zset": {
		"ZCARD", []string{"ZRANGE", "0", "-1", "WITHSCORES"}, maxFields, assumedFieldBytes, rediskey.SortedSetFlags,
	},
}

// Open connects to a server. Cancelling ctx interrupts the Reader.
func Open(ctx context.Context, source Source) (*Reader, error) {
	c, err := dial(ctx, source)
	if err != nil {
		return nil, err
	}
	info, err := handshake(c, source)
	if err != nil {
		c.close()
		return nil, err
	}
	r := &Reader{conn: c}
	for _, db := range info.listDatabases() {
		if source.Database == AllDatabases || source.Database == db.number {
			r.databases = append(r.databases, db)
			r.total += db.keys
		} else {
			r.Report.Unselected += db.keys
		}
	}
	r.Report.Skipped = map[string]int64{}
	r.Report.Caveats = info.listCaveats(r.databases)
	return r, nil
}

func handshake(c *conn, source Source) (info serverInfo, err error) {
	switch {
	case source.Username != "" && source.Username != "default":
		_, err = c.do("AUTH", source.Username, source.Password)
	case source.Password != "":
		_, err = c.do("AUTH", source.Password) // Redis 5 has no usernames.
	}
	if err != nil {
		return nil, err
	}
	reply, err := c.do("INFO")
	if err != nil {
		return nil, err
	}
	info = parseFields(string(reply.Bytes), "\n", ":")
	return info, info.checkReadable()
}

// Close closes the connection.
func (r *Reader) Close() error {
	r.conn.close()
	return nil
}

// Progress returns the number of keys read, and the number that the source had at the start.
func (r *Reader) Progress() (done, total int64) {
	return r.scanned - int64(len(r.waiting)+len(r.requested)), r.total
}

// Read returns the next record, or io.EOF. The caller owns the record.
func (r *Reader) Read() (record *records.Record, err error) {
	for record == nil && err == nil {
		switch {
		case len(r.requested) > 0:
			record, err = r.receiveRecord()
		case len(r.waiting) > 0:
			r.requestChunk()
		case r.cursor != "":
			err = r.scanPage()
		case len(r.databases) > 0:
			err = r.selectNextDatabase()
		default:
			return nil, io.EOF
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read database %d of Redis: %w", r.database, err)
	}
	return record, nil
}

func (r *Reader) selectNextDatabase() (err error) {
	r.database = r.databases[0].number
	r.databases = r.databases[1:]
	r.cursor = firstCursor
	r.pages = 0
	if r.database != 0 { // Database 0 comes first, and some servers forbid SELECT.
		_, err = r.conn.do("SELECT", strconv.Itoa(r.database))
	}
	return err
}

func (r *Reader) scanPage() error {
	reply, err := r.conn.do("SCAN", r.cursor, "COUNT", keysPerPage)
	if err != nil {
		return err
	}
	if len(reply.Elems) != 2 || len(reply.Elems[0].Bytes) == 0 {
		return errNotRESP
	}
	r.pages++
	r.cursor = string(reply.Elems[0].Bytes)
	if r.cursor == firstCursor || r.pages == r.maxPages { // SCAN returns the first cursor again at its end
		r.cursor = ""
	}
	names := reply.Elems[1].Elems
	r.scanned += int64(len(names))
	keys, err := r.fetchKinds(names)
	if err == nil {
		r.waiting, err = r.fetchSizes(keys)
	}
	return err
}

// fetchKinds returns the keys whose type and name Unkai supports.
func (r *Reader) fetchKinds(names []resp.Value) (keys []sourceKey, _ error) {
	for _, name := range names {
		r.conn.queue("TYPE", string(name.Bytes))
	}
	for _, name := range names {
		reply, err := r.conn.receive()
		if isFatal(err) {
			return nil, err
		}
		key := sourceKey{name: string(name.Bytes), kind: cmp.Or(string(reply.Bytes), "unknown")}
		if err == nil {
			key.stored, err = rediskey.Encode(r.database, name.Bytes)
		}
		switch _, supported := supportedKinds[key.kind]; {
		case key.kind == "none":
			r.Report.Missing++
		case err != nil:
			r.skip(key, err)
		case !supported:
			r.skip(key, fmt.Errorf("the type %q is not supported", key.kind))
		default:
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// fetchSizes returns the keys whose values may fit.
func (r *Reader) fetchSizes(keys []sourceKey) (fitting []sourceKey, _ error) {
	for _, key := range keys {
		r.conn.queue(supportedKinds[key.kind].lengthCommand, key.name)
	}
	for _, key := range keys {
		kind := supportedKinds[key.kind]
		switch length, err := r.conn.receive(); {
		case isFatal(err):
			return nil, err
		case err != nil:
			r.skip(key, err)
		case length.Int > kind.maxLength:
			r.skip(key, errTooLarge)
		default:
			key.size = length.Int * kind.unitBytes
			fitting = append(fitting, key)
		}
	}
	return fitting, nil
}

func (r *Reader) requestChunk() {
	count := 0
	for size := int64(0); count < len(r.waiting) && size < chunkBytes; count++ {
		key := r.waiting[count]
		command := supportedKinds[key.kind].readCommand
		r.conn.queue(slices.Concat(command[:1], []string{key.name}, command[1:])...)
		r.conn.queue("PTTL", key.name)
		size += key.size
	}
	r.requested = r.waiting[:count]
	r.waiting = r.waiting[count:]
	r.requestedAt = time.Now()
}

// receiveRecord returns nil if it counted the next key as missing or skipped.
func (r *Reader) receiveRecord() (*records.Record, error) {
	const ttlOfMissingKey = -2
	key := r.requested[0]
	r.requested = r.requested[1:]
	value, valueErr := r.conn.receive()
	if isFatal(valueErr) {
		return nil, valueErr
	}
	switch ttl, err := r.conn.receive(); {
	case isFatal(err):
		return nil, err
	case valueErr != nil || err != nil:
		r.skip(key, cmp.Or(valueErr, err))
	case ttl.Kind != resp.KindInt:
		return nil, errNotRESP
	case ttl.Int == ttlOfMissingKey, value.Kind != resp.KindBulk && len(value.Elems) == 0:
		r.Report.Missing++
	default:
		return r.newRecord(key, value, ttl.Int)
	}
	return nil, nil
}

func (r *Reader) newRecord(key sourceKey, value resp.Value, ttlMillis int64) (*records.Record, error) {
	const lastExpiry = 253402300799000 // The end of the year 9999, the last that an export can show
	record := &records.Record{Key: key.stored}
	record.Flags = supportedKinds[key.kind].flags
	content, err := encodeValue(record.Flags, value)
	if err != nil {
		return nil, err
	}
	record.SetPlainValue(content)
	if ttlMillis >= 0 {
		now := r.requestedAt.Add(r.ClockOffset).UnixMilli()
		record.Expiry = now + min(ttlMillis, lastExpiry-now)
	}
	return record, nil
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
	for pair := range slices.Chunk(reply.Elems, 2) {
		score, err := strconv.ParseFloat(string(pair[1].Bytes), 64)
		if err != nil {
			return nil, errNotRESP
		}
		value = rediskey.AppendScored(value, rediskey.Scored{Member: pair[0].Bytes, Score: score})
	}
	return value, nil
}

func (r *Reader) skip(key sourceKey, reason error) {
	r.Report.Skipped[key.kind]++
	// Each type gets an example, so that thousands of streams do not hide why a string was skipped.
	if len(r.Report.Examples) < maxExamples || r.Report.Skipped[key.kind] == 1 {
		r.Report.Examples = append(r.Report.Examples, fmt.Sprintf("%.100q in database %d: %v",
			key.name, r.database, reason))
	}
}
