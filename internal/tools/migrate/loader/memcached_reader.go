package loader

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai"
	"unkai/internal/clients/netclient"
	"unkai/internal/tools/migrate/records"
)

// MemcachedReader reads all items of a running memcached, 1.4.31 or later. It lists the keys first and then
// fetches their values.
type MemcachedReader struct {
	endpoint     string
	conn         net.Conn
	r            *bufio.Reader
	stopCancel   func() bool // Keeps the end of the context from closing conn
	supportsMeta bool        // The server has mg; otherwise the reader uses get
	clock        ServerClock
	expiryShift  int64 // milliseconds to add to every expiration time

	keyFile     *os.File // Unlinked; each entry is a key length (1), an expiration time (8) and a key
	keyReader   *bufio.Reader
	keysListed  int64
	keysRead    int64
	inFlight    chan keyChunk // The requested chunks, whose responses Read has yet to consume
	sendErr     error         // Set by sendRequests; valid once inFlight is closed
	current     keyChunk      // The keys that are left of the chunk being read
	awaitingEnd bool          // The END line of the current get has not been read
	quit        chan struct{}

	dial       func() (net.Conn, error)
	binaryConn net.Conn // speaks the binary protocol; opened on first use

	// Missing counts keys that expired or were deleted after they were listed.
	Missing int64
}

// listedKey is a key with its expiration time in Unix seconds, or 0 for none.
type listedKey struct {
	key    []byte
	expiry int64
}

// keyChunk is a list of keys whose values are requested together.
type keyChunk struct {
	keys       []listedKey // in response order
	binaryKeys []listedKey // keys that only the binary protocol can express
	sentAt     time.Time
}

const (
	// keysPerRequest is the size of a keyChunk.
	keysPerRequest = 100
	// replyTimeout limits the wait for a response, so that a stalled server causes an error instead of a hang.
	replyTimeout = 30 * time.Second
	// These control retries while another client is using the LRU crawler.
	// Together they give the other crawl one minute to finish.
	busyRetryInterval = 200 * time.Millisecond
	maxBusyAttempts   = 300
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
	m = &MemcachedReader{
		endpoint: endpoint,
		conn:     conn,
		r:        bufio.NewReaderSize(conn, 256<<10),
		inFlight: make(chan keyChunk, 4),
		quit:     make(chan struct{}),
	}
	m.dial = dial
	m.stopCancel = context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %w", endpoint, err)
			m.Close()
		}
	}()
	if m.keyFile, err = os.CreateTemp("", "unkai-keys-"); err != nil {
		return m, err
	}
	if err := os.Remove(m.keyFile.Name()); err != nil {
		return m, err
	}
	m.clock, err = readClock(conn, m.r)
	if errors.Is(err, netclient.ErrLoginRequired) && cfg.Username != "" {
		if err = netclient.LoginByText(conn, cfg.Username, cfg.Password); err == nil {
			m.clock, err = readClock(conn, m.r)
		}
	}
	if err != nil {
		return m, err
	}
	if err := m.listKeys(); err != nil {
		return m, err
	}
	line, err := m.sendCommand("mn")
	if err != nil {
		return m, err
	}
	m.supportsMeta = line == "MN"
	if err := conn.SetWriteDeadline(time.Time{}); err != nil { // Writes block until Read consumes responses
		return m, err
	}
	if _, err := m.keyFile.Seek(0, io.SeekStart); err != nil {
		return m, err
	}
	m.keyReader = bufio.NewReader(m.keyFile)
	go m.sendRequests()
	return m, nil
}

// UseClock converts expiration times to the destination's clock, so that each key keeps its TTL.
func (m *MemcachedReader) UseClock(destination ServerClock) {
	if shift := destination.now().Sub(m.clock.now()); shift.Abs() > clockPrecision*time.Second {
		m.expiryShift = shift.Milliseconds()
	}
}

// Close stops reading and closes the connections.
func (m *MemcachedReader) Close() {
	m.stopCancel()
	close(m.quit)
	_ = m.conn.Close()
	if m.binaryConn != nil {
		_ = m.binaryConn.Close()
	}
	if m.keyFile != nil && m.keyReader == nil {
		_ = m.keyFile.Close() // Otherwise sendRequests closes it
	}
}

// Progress returns the numbers of keys read and listed.
func (m *MemcachedReader) Progress() (done, total int64) { return m.keysRead, m.keysListed }

func (m *MemcachedReader) sendCommand(command string) (string, error) {
	if err := m.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return "", err
	}
	if _, err := m.conn.Write([]byte(command + "\r\n")); err != nil {
		return "", err
	}
	return m.readLine()
}

func (m *MemcachedReader) readLine() (string, error) {
	line, err := m.r.ReadString('\n')
	return strings.TrimRight(line, "\r\n"), err
}

// listKeys writes all keys to keyFile. A crawl of the hash table lists each key once. Before 1.6.9
// memcached can only crawl its LRUs, which misses keys that move during the crawl.
func (m *MemcachedReader) listKeys() error {
	w := bufio.NewWriter(m.keyFile)
	var line string
	var err error
	for _, crawlMode := range []string{"hash", "all"} {
		for range maxBusyAttempts {
			line, err = m.sendCommand("lru_crawler metadump " + crawlMode)
			if err != nil || !strings.HasPrefix(line, "BUSY") {
				break
			}
			time.Sleep(busyRetryInterval) // another crawl is running
		}
		if err != nil || strings.HasPrefix(line, "key=") || line == "END" {
			break
		}
	}
	if err == nil && line != "END" && !strings.HasPrefix(line, "key=") {
		return fmt.Errorf(
			"cannot list the keys (%q): this requires memcached 1.4.31 or later, and -o lru_crawler before 1.5",
			line)
	}
	for ; err == nil && line != "END"; line, err = m.readLine() {
		if m.keysListed%1024 == 0 {
			if err := m.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
				return err
			}
		}
		k, ok := parseMetadumpLine(line)
		if !ok {
			return fmt.Errorf("unexpected line in the key list: %q", line)
		}
		m.keysListed++
		head := binary.LittleEndian.AppendUint64([]byte{byte(len(k.key))}, uint64(k.expiry))
		if _, err := w.Write(append(head, k.key...)); err != nil {
			return err
		}
	}
	if err != nil {
		return fmt.Errorf("list the keys: %w", err)
	}
	return w.Flush()
}

// parseMetadumpLine parses a line like key=a%20b exp=1797949477 la=1797949377 cas=1 fetch=no cls=1
// size=67.
func parseMetadumpLine(line string) (k listedKey, ok bool) {
	for word := range strings.FieldsSeq(line) {
		name, value, _ := strings.Cut(word, "=")
		switch name {
		case "key":
			key, err := url.PathUnescape(value)
			if err != nil {
				key = value
			}
			k.key = []byte(key)
		case "exp":
			k.expiry, _ = strconv.ParseInt(value, 10, 64) // -1 also means no expiration
			k.expiry = max(0, k.expiry)
		}
	}
	return k, len(k.key) > 0 && len(k.key) <= unkai.MaxKeyLen
}

// sendRequests requests the values of all listed keys, while Read consumes the responses.
func (m *MemcachedReader) sendRequests() {
	defer close(m.inFlight)
	defer func() { _ = m.keyFile.Close() }()
	var out []byte
	for {
		next := keyChunk{keys: make([]listedKey, 0, keysPerRequest)}
		out = out[:0]
		for len(next.keys)+len(next.binaryKeys) < keysPerRequest {
			var head [9]byte
			if _, err := io.ReadFull(m.keyReader, head[:]); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				m.sendErr = err
				return
			}
			k := listedKey{make([]byte, head[0]), int64(binary.LittleEndian.Uint64(head[1:]))}
			if _, err := io.ReadFull(m.keyReader, k.key); err != nil {
				m.sendErr = err
				return
			}
			encoded := needsBase64(k.key)
			if encoded && (!m.supportsMeta || base64.StdEncoding.EncodedLen(len(k.key)) > unkai.MaxKeyLen) {
				next.binaryKeys = append(next.binaryKeys, k)
				continue
			}
			next.keys = append(next.keys, k)
			switch {
			case !m.supportsMeta && len(next.keys) == 1:
				out = append(append(out, "get "...), k.key...)
			case !m.supportsMeta:
				out = append(append(out, ' '), k.key...)
			case encoded:
				out = append(base64.StdEncoding.AppendEncode(append(out, "mg "...), k.key), " b u t f v\r\n"...)
			default:
				out = append(append(append(out, "mg "...), k.key...), " u t f v\r\n"...)
			}
		}
		if len(next.keys)+len(next.binaryKeys) == 0 {
			return
		}
		if !m.supportsMeta && len(next.keys) > 0 {
			out = append(out, "\r\n"...)
		}
		next.sentAt = m.clock.now()
		if _, err := m.conn.Write(out); err != nil {
			m.sendErr = err
			return
		}
		select {
		case m.inFlight <- next:
		case <-m.quit:
			return
		}
	}
}

// Read returns the next item, or io.EOF. The caller owns the record.
func (m *MemcachedReader) Read() (*records.Record, error) {
	for {
		read := m.readMetaResponse
		switch {
		case len(m.current.keys) > 0 || m.awaitingEnd:
			if !m.supportsMeta {
				read = m.readGetResponse
			}
		case len(m.current.binaryKeys) > 0:
			read = m.getBinary
		default:
			next, more := <-m.inFlight
			if !more && m.sendErr == nil {
				return nil, io.EOF
			}
			if !more {
				return nil, fmt.Errorf("%s: %w", m.endpoint, m.sendErr)
			}
			m.current = next
			m.awaitingEnd = !m.supportsMeta && len(next.keys) > 0
			continue
		}
		// Reset the deadline for each item, because the caller may have been slow to store the
		// previous one.
		if err := m.conn.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
			return nil, fmt.Errorf("%s: %w", m.endpoint, err)
		}
		rec, err := read()
		if errors.Is(err, io.EOF) { // Callers would take it for the end of the keys
			err = fmt.Errorf("the server closed the connection before all keys were read: %w", io.ErrUnexpectedEOF)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.endpoint, err)
		}
		if rec != nil {
			if rec.Expiry != 0 {
				rec.Expiry += m.expiryShift
			}
			return rec, nil
		}
	}
}

// readMetaResponse reads the response to the next mg. It returns nil if the key is missing.
func (m *MemcachedReader) readMetaResponse() (*records.Record, error) {
	k := m.current.keys[0]
	m.current.keys = m.current.keys[1:]
	m.keysRead++
	line, err := m.readLine()
	if err != nil {
		return nil, err
	}
	words := strings.Fields(line)
	switch {
	case line == "EN":
		m.Missing++
		return nil, nil
	case len(words) < 2 || words[0] != "VA":
		return nil, fmt.Errorf("unexpected response: %q", line)
	}
	rec := &records.Record{Key: k.key}
	for _, w := range words[2:] {
		n, err := strconv.ParseInt(w[1:], 10, 64)
		switch {
		case w[0] == 't' && err == nil && n >= 0:
			// The response may have been buffered for a long time, so prefer the listed expiration
			// time unless the TTL has changed.
			rec.Expiry = m.clock.now().UnixMilli() + 1000*n
			listedExpiry := 1000 * k.expiry
			earliest := m.current.sentAt.UnixMilli() + 1000*(n-clockPrecision)
			latest := rec.Expiry + 1000*clockPrecision
			if listedExpiry > earliest && listedExpiry < latest {
				rec.Expiry = listedExpiry
			}
		case w[0] == 'f' && err == nil:
			rec.Flags = uint32(n)
		}
	}
	return rec, m.readValue(rec, words[1])
}

// readGetResponse reads one item of a multi-key get. The server omits missing keys.
func (m *MemcachedReader) readGetResponse() (*records.Record, error) {
	line, err := m.readLine()
	if err != nil {
		return nil, err
	}
	words := strings.Split(line, " ") // A key may contain Unicode spaces
	if line == "END" {
		m.skipMissingKeys(len(m.current.keys))
		m.awaitingEnd = false
		return nil, nil
	}
	if len(words) < 4 || words[0] != "VALUE" {
		return nil, fmt.Errorf("unexpected response: %q", line)
	}
	for len(m.current.keys) > 0 && !bytes.Equal(m.current.keys[0].key, []byte(words[1])) {
		m.skipMissingKeys(1)
	}
	if len(m.current.keys) == 0 {
		return nil, fmt.Errorf("the response has a key that was not requested: %q", words[1])
	}
	rec := &records.Record{Key: m.current.keys[0].key}
	rec.Expiry = m.current.keys[0].expiry * 1000
	m.current.keys = m.current.keys[1:]
	m.keysRead++
	flags, err := strconv.ParseUint(words[2], 10, 32)
	if err != nil {
		return nil, fmt.Errorf("unexpected response: %q", line)
	}
	rec.Flags = uint32(flags)
	return rec, m.readValue(rec, words[3])
}

// skipMissingKeys counts the next n keys of the current chunk as missing.
func (m *MemcachedReader) skipMissingKeys(n int) {
	m.current.keys = m.current.keys[n:]
	m.keysRead += int64(n)
	m.Missing += int64(n)
}

func (m *MemcachedReader) readValue(rec *records.Record, size string) error {
	n, err := strconv.Atoi(size)
	if err != nil || n < 0 || n > 1<<30 {
		return fmt.Errorf("invalid value length %q", size)
	}
	b := make([]byte, n+2)
	_, err = io.ReadFull(m.r, b)
	rec.SetPlainValue(b[:n])
	return err
}

// needsBase64 reports whether the text protocol needs a key in base64.
func needsBase64(key []byte) bool {
	return slices.ContainsFunc(key, func(c byte) bool { return c <= ' ' || c == 0x7f })
}
