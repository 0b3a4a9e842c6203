package loader

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/base/scratch"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/records"
)

// MemcachedReader reads all items of a running memcached, 1.5.4 or later. It lists the keys first and then
// fetches their values.
type MemcachedReader struct {
	ctx          context.Context // Interrupts Read between two chunks
	endpoint     string
	conn         net.Conn
	r            *bufio.Reader
	supportsMeta bool // The server has mg; otherwise the reader uses get
	hasBase64    bool // mg accepts keys in base64
	clock        ServerClock
	expiryShift  int64             // milliseconds to add to every expiration time
	startStats   map[string]string // From before the listing

	keyFile    *scratch.File // Each entry is a key length (1), an expiration time (8), a size (4) and a key
	keyReader  *bufio.Reader
	keysListed int64
	keysRead   int64
	ready      []*records.Record // Of the latest chunk
	onMissing  func(listedKey)   // May be nil

	dial       func() (net.Conn, error)
	binaryConn net.Conn // speaks the binary protocol; opened on first use

	// Missing counts keys that expired or were deleted after they were listed, and placeholders. A placeholder is the
	// empty item that "mg KEY N30" creates while a client computes the value.
	Missing int64
	// The following fields are valid after Read has returned io.EOF.
	MayLackKeys bool // The listing may have missed keys
	HasWrites   bool // Clients have changed the server since it was opened, other than by deletes
	HasDeletes  bool
}

// listedKey is a key with its expiration time in Unix seconds, or 0 for none.
type listedKey struct {
	key    []byte
	expiry int64
	size   uint32
}

const (
	// A chunk is a list of keys whose values are requested together. Its requests fit into the socket's buffers,
	// because the reader sends all of them before it reads a response.
	maxChunkRequestBytes = 16 << 10
	maxChunkValueBytes   = 4 << 20
	maxLineBytes         = 1024
	// replyTimeout limits the wait for a response, so that a stalled server causes an error instead of a hang.
	replyTimeout = 30 * time.Second
	// clockPrecision is the precision of memcached's clock, in seconds.
	clockPrecision = 2
)

// OpenMemcached connects to a memcached and lists its keys. It sends the credentials in cfg only if
// the server demands a login.
func OpenMemcached(ctx context.Context, cfg netclient.Config, endpoint string) (m *MemcachedReader, err error) {
	// memcached cannot switch from SASL to the text protocol, which the key list requires.
	dial := func() (net.Conn, error) { return netclient.Connect(ctx, &netclient.Config{TLS: cfg.TLS}, endpoint) }
	conn, err := dial()
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", endpoint, err)
	}
	m = &MemcachedReader{ctx: ctx, endpoint: endpoint, conn: conn, r: bufio.NewReaderSize(conn, 256<<10), dial: dial}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %w", endpoint, err)
			m.Close()
		}
	}()
	if m.keyFile, err = scratch.Create(scratch.Dir(), maxUnsyncedKeyBytes); err != nil {
		return m, err
	}
	m.startStats, err = readPlainStats(conn, m.r)
	if errors.Is(err, netclient.ErrLoginRequired) && cfg.Username != "" {
		if err = netclient.LoginByText(conn, cfg.Username, cfg.Password); err == nil {
			m.startStats, err = readPlainStats(conn, m.r)
		}
	}
	if err != nil {
		return m, err
	}
	m.clock = parseClock(m.startStats)
	m.hasBase64 = !m.isOlderThan(1, 6, 10)
	if err := m.listKeys(); err != nil {
		return m, err
	}
	line, err := m.sendCommand("mn") // The no-op of the meta protocol
	if err != nil {
		return m, err
	}
	m.supportsMeta = line == "MN"
	return m, m.Rewind()
}

// isOlderThan reports whether the server has stated a version before the given one.
func (m *MemcachedReader) isOlderThan(version ...int) bool {
	own := make([]int, 3)
	_, err := fmt.Sscanf(m.startStats["version"], "%d.%d.%d", &own[0], &own[1], &own[2])
	return err == nil && slices.Compare(own, version) < 0
}

// Rewind starts again with the first of the listed keys.
func (m *MemcachedReader) Rewind() error {
	m.keyReader, m.ready = bufio.NewReader(io.NewSectionReader(m.keyFile, 0, math.MaxInt64)), nil
	m.keysRead, m.Missing = 0, 0
	return nil
}

// UseClock converts expiration times to the destination's clock, so that each key keeps its TTL.
func (m *MemcachedReader) UseClock(destination ServerClock) {
	if shift := destination.now().Sub(m.clock.now()); shift.Abs() > clockPrecision*time.Second {
		m.expiryShift = shift.Milliseconds()
	}
}

// Close stops reading and closes the connections.
func (m *MemcachedReader) Close() {
	_ = m.conn.Close()
	if m.binaryConn != nil {
		_ = m.binaryConn.Close()
	}
	m.keyFile.Close()
}

// Progress returns the numbers of keys read and listed.
func (m *MemcachedReader) Progress() (done, total int64) { return m.keysRead, m.keysListed }

func (m *MemcachedReader) sendCommand(command string) (string, error) {
	if err := m.send([]byte(command + "\r\n")); err != nil {
		return "", err
	}
	return m.readLine()
}

func (m *MemcachedReader) readLine() (string, error) {
	if m.r.Buffered() < maxLineBytes { // The line may need a read from the connection
		if err := m.conn.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
			return "", err
		}
	}
	line, err := m.r.ReadString('\n')
	return strings.TrimRight(line, "\r\n"), err
}

// Read returns the next item, or io.EOF. The caller owns the record.
func (m *MemcachedReader) Read() (*records.Record, error) {
	for len(m.ready) == 0 {
		keys, err := m.nextChunk()
		switch {
		case err != nil:
		case len(keys) == 0:
			err = m.detectWrites()
		default:
			err = m.readChunk(keys)
		}
		if errors.Is(err, io.EOF) { // Callers would take it for the end of the keys
			err = fmt.Errorf("the server closed the connection before all keys were read: %w", io.ErrUnexpectedEOF)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.endpoint, err)
		}
		if len(keys) == 0 {
			return nil, io.EOF
		}
	}
	rec := m.ready[0]
	m.ready[0], m.ready = nil, m.ready[1:]
	return rec, nil
}

// detectWrites sets HasWrites and HasDeletes.
func (m *MemcachedReader) detectWrites() error {
	stats, err := readPlainStats(m.conn, m.r)
	m.HasWrites = hasChanged(m.startStats, stats, "total_items", "incr_hits", "decr_hits", "touch_hits", "cmd_flush")
	m.HasDeletes = hasChanged(m.startStats, stats, "delete_hits")
	return err
}

func hasChanged(before, after map[string]string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return before[name] != after[name] })
}

// readChunk adds the items of keys to m.ready.
func (m *MemcachedReader) readChunk(keys []listedKey) error {
	m.keysRead += int64(len(keys))
	var textKeys []listedKey
	for _, k := range keys {
		fitsBase64 := m.supportsMeta && m.hasBase64 && base64.StdEncoding.EncodedLen(len(k.key)) <= kv.MaxKeyLen
		if !needsBase64(k.key) || fitsBase64 {
			textKeys = append(textKeys, k)
		} else if err := m.getBinary(k); err != nil {
			return err
		}
	}
	switch {
	case len(textKeys) == 0:
		return nil
	case m.supportsMeta:
		return m.readWithMeta(textKeys)
	}
	return m.readWithGet(textKeys)
}

// addItem adds what a client can observe of an item, whose value is plain.
func (m *MemcachedReader) addItem(k listedKey, it kv.Item) {
	rec := &records.Record{Key: k.key, Item: it}
	rec.SetPlainValue(it.Value)
	value, isValue := observable.Of(&rec.Item)
	if !isValue {
		m.addMissing(k)
		return
	}
	rec.Item = value.Item()
	if rec.Expiry != 0 {
		rec.Expiry += m.expiryShift
	}
	m.ready = append(m.ready, rec)
}

func (m *MemcachedReader) addMissing(keys ...listedKey) {
	m.Missing += int64(len(keys))
	for i := 0; i < len(keys) && m.onMissing != nil; i++ {
		m.onMissing(keys[i])
	}
}

func (m *MemcachedReader) send(requests []byte) error {
	if err := m.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return err
	}
	_, err := m.conn.Write(requests)
	return err
}

func appendMetaCommand(out []byte, command string, key []byte, flags string) []byte {
	out = append(append(out, command...), ' ')
	if needsBase64(key) {
		out = append(base64.StdEncoding.AppendEncode(out, key), " b"...)
	} else {
		out = append(out, key...)
	}
	return append(append(append(out, ' '), flags...), "\r\n"...)
}

// readWithMeta reads items with mg, the only command that shows whether one is stale.
//
// The first mg of a stale item always wins the right to recache it, and no other client would then recache it.
// The reader gives that right back at once, by invalidating the same version again.
func (m *MemcachedReader) readWithMeta(keys []listedKey) error {
	var requests, giveBack []byte
	for _, k := range keys {
		// Leave the item's place in the LRU alone, and return its TTL, flags, CAS unique and value.
		requests = appendMetaCommand(requests, "mg", k.key, "u t f c v")
	}
	if err := m.send(requests); err != nil {
		return err
	}
	wins := 0
	for _, k := range keys {
		cas, hasWon, err := m.readMetaResponse(k)
		if err != nil {
			return err
		}
		if hasWon {
			wins++
			giveBack = appendMetaCommand(giveBack, "md", k.key, "I C"+cas)
		}
	}
	if wins == 0 {
		return nil
	}
	if err := m.send(giveBack); err != nil {
		return err
	}
	for range wins {
		line, err := m.readLine()
		if err != nil {
			return err
		}
		if strings.Contains(line, "ERROR") { // EX and NF mean that a client has replaced or deleted the item
			return fmt.Errorf("cannot give back the right to recache an item: %q", line)
		}
	}
	return nil
}

// readMetaResponse reads the response to one mg.
func (m *MemcachedReader) readMetaResponse(k listedKey) (cas string, hasWon bool, err error) {
	line, err := m.readLine()
	if err != nil {
		return "", false, err
	}
	words := strings.Fields(line)
	switch {
	case line == "EN":
		m.addMissing(k)
		return "", false, nil
	case len(words) < 2 || words[0] != "VA":
		return "", false, fmt.Errorf("unexpected response: %q", line)
	}
	var it kv.Item
	for _, w := range words[2:] {
		switch n, err := strconv.ParseInt(w[1:], 10, 64); {
		case w[0] == 't' && err == nil && n >= 0:
			// The listed expiration time is exact, so prefer it unless the TTL has changed.
			it.Expiry = m.clock.now().UnixMilli() + 1000*n
			if listed := 1000 * k.expiry; max(listed-it.Expiry, it.Expiry-listed) < 1000*clockPrecision {
				it.Expiry = listed
			}
		case w[0] == 'f' && err == nil:
			it.Flags = uint32(n)
		case w[0] == 'c':
			cas = w[1:]
		case w == "X":
			it.Stale = true
		case w == "W", w == "Z": // This request (W) or an earlier one (Z) has won the right to recache the item
			it.Won, hasWon = true, w == "W"
		}
	}
	if it.Value, err = m.readValue(words[1]); err == nil {
		m.addItem(k, it)
	}
	return cas, hasWon, err
}

// readWithGet reads items with one multi-key get. The server omits missing keys.
func (m *MemcachedReader) readWithGet(keys []listedKey) error {
	request := []byte("get")
	for _, k := range keys {
		request = append(append(request, ' '), k.key...)
	}
	if err := m.send(append(request, "\r\n"...)); err != nil {
		return err
	}
	for {
		line, err := m.readLine()
		if err != nil {
			return err
		}
		if line == "END" {
			m.addMissing(keys...)
			return nil
		}
		words := strings.Split(line, " ") // A key may contain Unicode spaces
		if len(words) < 4 || words[0] != "VALUE" {
			return fmt.Errorf("unexpected response: %q", line)
		}
		i := slices.IndexFunc(keys, func(k listedKey) bool { return string(k.key) == words[1] })
		flags, err := strconv.ParseUint(words[2], 10, 32)
		if i < 0 || err != nil {
			return fmt.Errorf("unexpected response: %q", line)
		}
		value, err := m.readValue(words[3])
		if err != nil {
			return err
		}
		m.addMissing(keys[:i]...)
		m.addItem(keys[i], kv.Item{Value: value, Flags: uint32(flags), Expiry: 1000 * keys[i].expiry})
		keys = keys[i+1:]
	}
}

func (m *MemcachedReader) readValue(size string) ([]byte, error) {
	n, err := strconv.Atoi(size)
	if err != nil || n < 0 || n > maxPacket {
		return nil, fmt.Errorf("invalid value length %q", size)
	}
	b := make([]byte, n+2)
	_, err = io.ReadFull(m.r, b)
	return b[:n], err
}

// RemoveDeleted deletes the copies of the keys that the server has lost since Read returned them. A client that
// deletes a key on both servers can do so just before the copy arrives. copies has the stored versions, so that
// no newer value is deleted.
func (m *MemcachedReader) RemoveDeleted(to *Loader, copies *ledger.Ledger) error {
	missing := m.Missing
	defer func() { m.Missing, m.onMissing = missing, nil }()
	err := m.Rewind()
	m.onMissing = func(k listedKey) {
		// A key that may simply have expired keeps its copy. A client may have extended the copy's TTL with a touch,
		// which the CAS unique would not show.
		if err != nil || m.clock.MayHaveExpired(1000*k.expiry) {
			return
		}
		var entry ledger.Entry
		if entry, err = copies.Get(k.key); entry.CAS != 0 {
			err = to.Add(&records.Record{Key: k.key, Delete: true, ReplacesCAS: entry.CAS})
		}
	}
	for err == nil {
		_, readErr := m.Read()
		if readErr == io.EOF { //nolint:errorlint // A wrapped EOF is a broken connection.
			break
		}
		err = cmp.Or(err, readErr)
	}
	return err
}

// needsBase64 reports whether the text protocol needs a key in base64.
func needsBase64(key []byte) bool {
	return slices.ContainsFunc(key, func(c byte) bool { return c <= ' ' || c == 0x7f })
}
