package redis

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"unkai/internal/tools/migrate/records"
)

// maxExamples keeps a report short. Beyond it, only the first skipped key of each type is listed.
const maxExamples = 10

// Report describes the keys that were not copied.
type Report struct {
	Missing    int64            // Keys that expired or were deleted after the scan found them
	Unselected int64            // Keys outside Source.Database
	Skipped    map[string]int64 // Keys that cannot be copied, by Redis type
	Examples   []string         // The first skipped keys, quoted, with the reasons
	Caveats    []string         // Other reasons why the copy is incomplete
}

// AddSkipped counts a key with an Err.
func (r *Report) AddSkipped(key *Key) {
	if r.Skipped == nil {
		r.Skipped = map[string]int64{}
	}
	r.Skipped[key.Kind]++
	// Each type gets an example, so that thousands of streams do not hide why a string was skipped.
	if len(r.Examples) < maxExamples || r.Skipped[key.Kind] == 1 {
		r.Examples = append(r.Examples, fmt.Sprintf("%v: %v", key, key.Err))
	}
}

// Reader reads every key that exists from its start to its end, except those that Report counts. Like SCAN,
// it may return a key twice. If the source changes during that time, Report has a caveat.
type Reader struct {
	*Client
	Report Report

	startedAt time.Time
	started   Activity
	databases []int  // The current one, and those after it
	cursor    string // Of the current database; empty after its last page
	waiting   []Key  // Keys of the current page whose values are not read yet
	ready     []Key  // Keys that Read has yet to return
	scanned   map[int]int64
	done      int64
	total     int64

	maxPages int // Limits the SCAN pages of each database when an Assessment samples the keys; 0 means all
	pages    int
}

// Open connects to a server. Cancelling ctx interrupts the Reader.
func Open(ctx context.Context, source Source) (*Reader, error) {
	c, err := Connect(ctx, source)
	if err != nil {
		return nil, err
	}
	r := &Reader{Client: c}
	if err := r.Rewind(); err != nil {
		c.Close()
		return nil, err
	}
	return r, nil
}

// Rewind starts again with the first key.
func (r *Reader) Rewind() error {
	started, err := r.ReadActivity()
	if err != nil {
		return err
	}
	counts, err := r.CountKeys()
	if err != nil {
		return err
	}
	*r = Reader{
		Client:    r.Client,
		Report:    Report{Skipped: map[string]int64{}, Unselected: r.CountUnselected()},
		startedAt: time.Now(),
		started:   started,
		databases: r.Databases(),
		cursor:    FirstCursor,
		scanned:   map[int]int64{},
	}
	for _, count := range counts {
		r.total += count
	}
	return nil
}

// CountUnselected returns the number of keys that INFO reports outside Source.Database.
func (c *Client) CountUnselected() (keys int64) {
	for _, db := range c.info.listDatabases() {
		if !c.source.Selects(db.number) {
			keys += db.keys
		}
	}
	return keys
}

// Progress returns the number of keys read, and the number that the source had at the start.
func (r *Reader) Progress() (done, total int64) { return r.done, r.total }

// Read returns the next record, or io.EOF. The caller owns the record.
func (r *Reader) Read() (*records.Record, error) {
	for {
		key, err := r.readKey()
		switch {
		case err != nil:
			return nil, err
		case key.Record != nil:
			return key.Record, nil
		case key.Err != nil:
			r.Report.AddSkipped(&key)
		default:
			r.Report.Missing++
		}
	}
}

func (r *Reader) readKey() (key Key, err error) {
	for len(r.ready) == 0 {
		if len(r.databases) == 0 {
			return key, io.EOF
		}
		db := r.databases[0]
		if err := r.advance(); err != nil {
			return key, fmt.Errorf("read database %d of Redis: %w", db, err)
		}
	}
	key, r.ready[0] = r.ready[0], Key{} // Do not keep a page of values alive
	r.ready = r.ready[1:]
	r.done++
	return key, nil
}

// advance reads the next chunk of values or page of keys, or moves to the next database.
func (r *Reader) advance() error {
	switch {
	case len(r.waiting) > 0:
		count, err := r.readChunk(r.waiting)
		r.ready, r.waiting = r.waiting[:count], r.waiting[count:]
		return err
	case r.cursor != "":
		return r.scanPage(r.databases[0])
	}
	r.databases, r.cursor, r.pages = r.databases[1:], FirstCursor, 0
	if len(r.databases) == 0 && r.maxPages == 0 {
		return r.checkComplete()
	}
	return nil
}

func (r *Reader) scanPage(db int) error {
	names, cursor, err := r.Scan(db, r.cursor)
	if err != nil {
		return err
	}
	r.pages++
	r.scanned[db] += int64(len(names))
	r.cursor = cursor
	if cursor == FirstCursor || r.pages == r.maxPages {
		r.cursor = ""
	}
	r.waiting, err = r.describeKeys(db, names)
	return err
}

// checkComplete adds a caveat unless the keys that were read are those that the source has now.
func (r *Reader) checkComplete() error {
	if err := r.AwaitReplicas(r.startedAt); err != nil {
		return err
	}
	counts, err := r.CountKeys()
	if err != nil {
		return err
	}
	ended, err := r.ReadActivity()
	if err != nil {
		return err
	}
	r.Report.Caveats = r.Caveats()
	addCaveat := func(format string, args ...any) {
		r.Report.Caveats = append(r.Report.Caveats, fmt.Sprintf(format, args...))
	}
	if !ended.IsKnown() {
		addCaveat("the source's INFO does not show whether clients wrote during the import, so the copy may lack writes")
	}
	if ended.HasWritesSince(r.started) {
		addCaveat("the source accepted writes during the import, which the copy may lack: " +
			"run the command again with --follow")
		return nil
	}
	keysWithTTL := map[int]int64{}
	for _, db := range r.info.listDatabases() {
		keysWithTTL[db.number] = db.keysWithTTL
	}
	// SCAN deletes the expired keys that it finds, except on a replica or a paused server, which still counts them.
	keepsExpired := sync.OnceValue(func() bool { return r.info["role"] == "slave" || r.isPaused() })
	for _, db := range r.Databases() {
		if omitted := counts[db] - r.scanned[db]; omitted > keysWithTTL[db] || (omitted > 0 && !keepsExpired()) {
			addCaveat("database %d has %d keys, but SCAN returned only %d", db, counts[db], r.scanned[db])
		}
	}
	return nil
}

// pauseTimeout is how long a server must postpone a command to count as paused.
const pauseTimeout = time.Second

// isPaused reports whether the server is known to be under CLIENT PAUSE WRITE, which the INFO of Redis 7 does not
// show. Such a server postpones PFCOUNT, although that only reads. The command therefore needs its own connection.
func (r *Reader) isPaused() bool {
	probe, err := r.dial()
	if err != nil {
		return false
	}
	defer probe.close()
	if probe.authenticate(r.source) != nil {
		return false
	}
	probe.reader.timeout = pauseTimeout
	_, err = probe.do("PFCOUNT", rand.Text()) // Of a key that does not exist
	return errors.Is(err, os.ErrDeadlineExceeded)
}
