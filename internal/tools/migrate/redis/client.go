// Package redis reads the keys of a running Redis or Valkey as records. It never writes to that server.
//
// The [Source] is the server that is read. A [Client] lists its keys, and reads them in chunks that fit into the
// source's free memory (values.go, pacing.go). It fails after a restart or a failover (run.go). A [Reader] uses a
// Client to read every key once. A [Tracker] receives the names of the keys that change. An [Assessment] lists what
// would keep the source's clients from using Unkai. Package rediskey maps databases, hashes and collections to
// Unkai's items.
package redis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"unkai/internal/core/rediskey"
)

// FirstCursor starts a scan. SCAN returns it again at the end.
const FirstCursor = "0"

// Client is a connection that reads a source. It is used by one goroutine. Each method consumes all replies before
// it returns, so that a slow caller never makes the source buffer them.
type Client struct {
	// ClockOffset is how far the destination's clock is ahead of the local one.
	ClockOffset time.Duration
	// GatewayPrefix is what the destination prepends to every key. It determines which names are shortened.
	GatewayPrefix string

	conn     *conn
	dial     func() (*conn, error) // Opens another connection to the source
	source   Source
	info     serverInfo // From the latest call of Refresh
	pacing   pacing     // The server's free memory, which is limited only if it has a maxmemory
	selected int        // The connection's database
	existing []int      // The databases that the server is known to have, in order

	hasExpireTime bool          // The server has PEXPIRETIME, which is exact
	clockLag      time.Duration // How far the server's clock is behind the local one
}

// Connect opens a Client. Cancelling ctx interrupts it.
func Connect(ctx context.Context, source Source) (*Client, error) {
	dialSource := func() (*conn, error) { return dial(ctx, source) }
	conn, err := dialSource()
	if err != nil {
		return nil, err
	}
	c := &Client{conn: conn, dial: dialSource, source: source}
	if err := c.start(); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Client) start() error {
	if err := c.conn.authenticate(c.source); err != nil {
		return err
	}
	sentAt := time.Now()
	if err := c.Refresh(); err != nil {
		return err
	}
	hasClock := c.measureClock(sentAt)
	if err := c.info.checkFreeMemory(); err != nil {
		return err
	}
	if c.pacing.isLimited() { // Reads must not change which keys the server evicts next. Redis 7.2 added this.
		if _, err := c.conn.do("CLIENT", "NO-TOUCH", "ON"); isFatal(err) {
			return err
		}
	}
	_, err := c.conn.do("PEXPIRETIME", "unkai") // Any key shows whether the server has the command
	if isFatal(err) {
		return err
	}
	// PEXPIRETIME returns a time on the server's clock, which cannot be converted without clockLag.
	c.hasExpireTime = hasClock && err == nil
	return c.discoverDatabases()
}

// Close closes the connection.
func (c *Client) Close() { c.conn.close() }

// Refresh reads the server's INFO again, which has its free memory and its databases. It fails if the server has
// restarted, or if its role or replicas have changed (run.go). Success therefore confirms that all earlier replies
// came from the expected server.
func (c *Client) Refresh() (err error) {
	if c.info, err = c.conn.readInfo(); err != nil {
		return err
	}
	if err := c.checkRun(); err != nil {
		return err
	}
	c.pacing = pacing(c.info.freeMemory())
	for _, db := range c.info.listDatabases() {
		c.addDatabase(db.number)
	}
	return c.info.checkReadable()
}

// measureClock ignores a difference that the round trip could explain, so that servers with correct clocks get
// exactly the same expiration times. It reports whether INFO has the server's time.
func (c *Client) measureClock(sentAt time.Time) bool {
	const tolerance = 50 * time.Millisecond
	micros, err := strconv.ParseInt(c.info["server_time_usec"], 10, 64)
	if err != nil {
		return false
	}
	lag := time.Since(time.UnixMicro(micros))
	if lag.Abs() > tolerance+time.Since(sentAt) {
		c.clockLag = lag
	}
	return true
}

func (c *Client) addDatabase(db int) {
	if i, found := slices.BinarySearch(c.existing, db); !found {
		c.existing = slices.Insert(c.existing, i, db)
	}
}

// discoverDatabases selects each database, because some servers do not list them in INFO. It also finds the empty
// ones, which may get keys later.
func (c *Client) discoverDatabases() error {
	if c.source.Database != AllDatabases {
		c.addDatabase(c.source.Database)
		return nil
	}
	isListed := len(c.existing) > 0
	c.addDatabase(0)
	for db := 1; db < rediskey.Databases; db++ {
		err := c.selectDatabase(db)
		// An ACL may forbid SELECT. That is harmless only if INFO has listed the databases that have keys. Any other
		// refusal means that the server has no more databases.
		switch {
		case isFatal(err), hasCode(err, "NOPERM") && !isListed:
			return err
		case err != nil:
			return nil
		}
		c.addDatabase(db)
	}
	return nil
}

func (c *Client) selectDatabase(db int) error {
	if db == c.selected { // Some servers forbid SELECT
		return nil
	}
	_, err := c.conn.do("SELECT", strconv.Itoa(db))
	if err == nil {
		c.selected = db
	}
	return err
}

// Databases returns the databases that the Source selects, in order. Some may be empty.
func (c *Client) Databases() []int {
	if c.source.Database != AllDatabases {
		return []int{c.source.Database}
	}
	return slices.Clone(c.existing)
}

// CountKeys returns the number of keys in each of Databases, including expired keys that the server has yet to delete.
// It also calls Refresh.
func (c *Client) CountKeys() (map[int]int64, error) {
	databases, counts := c.Databases(), map[int]int64{}
	var commands []string
	for _, db := range databases { // One pipeline, because --follow calls this for each batch of changed keys
		if db != c.selected {
			c.conn.queue("SELECT", strconv.Itoa(db))
			commands = append(commands, "SELECT")
			c.selected = db
		}
		c.conn.queue("DBSIZE")
		commands = append(commands, "DBSIZE")
	}
	for _, command := range commands {
		reply, err := c.conn.receive()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", command, err)
		}
		if command == "DBSIZE" {
			counts[databases[len(counts)]] = reply.Int
		}
	}
	return counts, c.Refresh()
}

// Scan returns a page of a database's keys, and the next cursor.
func (c *Client) Scan(db int, cursor string) (names []string, next string, err error) {
	if c.pacing.isLimited() {
		err = c.Refresh()
	}
	if err == nil {
		err = c.selectDatabase(db)
	}
	if err != nil {
		return nil, "", err
	}
	reply, err := c.conn.do("SCAN", cursor, "COUNT", strconv.Itoa(c.pacing.keysPerPage()))
	if err != nil {
		return nil, "", err
	}
	if len(reply.Elems) != 2 || len(reply.Elems[0].Bytes) == 0 {
		return nil, "", errNotRESP
	}
	for _, name := range reply.Elems[1].Elems {
		names = append(names, string(name.Bytes))
	}
	return names, string(reply.Elems[0].Bytes), nil
}

// Caveats returns the reasons why a copy of all keys in Databases is still incomplete.
func (c *Client) Caveats() []string {
	return c.info.listCaveats(slices.DeleteFunc(c.info.listDatabases(), func(db database) bool {
		return !c.source.Selects(db.number)
	}))
}
