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
	"strconv"
	"strings"
	"time"

	"unkai"
	"unkai/internal/migrate/records"
)

// MemcachedReader reads all items of a running memcached, 1.4.31 or later. It lists the keys first and then
// fetches their values.
type MemcachedReader struct {
	endpoint string
	conn     net.Conn
	r        *bufio.Reader
	stop     func() bool
	meta     bool // the server supports the meta commands
	clock    ServerClock
	shift    int64 // milliseconds to add to every expiration time

	list  *os.File // unlinked temporary file with the keys
	keys  *bufio.Reader
	all   int64
	done  int64
	asked chan asked
	err   error // from the request goroutine; valid once asked is closed
	now   asked
	open  bool // the response for now has not ended
	quit  chan struct{}

	dial    func() (net.Conn, error)
	packets net.Conn // speaks the binary protocol; opened on first use

	// Missing counts keys that expired or were deleted after they were listed.
	Missing int64
}

// listed is a key with its expiry, in seconds since 1970; 0: never.
type listed struct {
	key    []byte
	expiry int64
}

// asked is a group of keys that were requested together.
type asked struct {
	keys  []listed // in response order
	apart []listed // keys that only the binary protocol can express
	at    time.Time
}

const (
	// askKeys is the number of keys per request.
	askKeys = 100
	// replyTimeout limits the wait for a response.
	replyTimeout = 30 * time.Second
	// A busy crawler is retried after patience, at most tries times.
	patience = 200 * time.Millisecond
	tries    = 300
	// tick is the precision of memcached's clock, in seconds.
	tick = 2
)

// OpenMemcached connects to a memcached and lists its keys.
func OpenMemcached(ctx context.Context, s DialConfig, endpoint string) (m *MemcachedReader, err error) {
	conn, err := s.dial(ctx, endpoint)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", endpoint, err)
	}
	m = &MemcachedReader{endpoint: endpoint, conn: conn, r: bufio.NewReaderSize(conn, 256<<10), asked: make(chan asked, 4), quit: make(chan struct{})}
	m.dial = func() (net.Conn, error) { return s.dial(ctx, endpoint) }
	m.stop = context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %w", endpoint, err)
			m.Close()
		}
	}()
	if m.list, err = os.CreateTemp("", "unkai-keys-"); err != nil {
		return m, err
	}
	if err := os.Remove(m.list.Name()); err != nil {
		return m, err
	}
	if m.clock, err = readClock(conn, m.r); errors.Is(err, errUnauthenticated) {
		return m, errors.New("the source requires authentication, which import does not support: --login applies only to --endpoint")
	} else if err != nil {
		return m, err
	}
	if err := m.listKeys(); err != nil {
		return m, err
	}
	line, err := m.ask("mn")
	if err != nil {
		return m, err
	}
	m.meta = line == "MN"
	if err := conn.SetWriteDeadline(time.Time{}); err != nil { // requests wait until answers are read
		return m, err
	}
	if _, err := m.list.Seek(0, io.SeekStart); err != nil {
		return m, err
	}
	m.keys = bufio.NewReader(m.list)
	go m.request()
	return m, nil
}

// UseClock converts expiration times to the destination's clock, so that each key keeps its TTL.
func (m *MemcachedReader) UseClock(destination ServerClock) {
	if shift := destination.now().Sub(m.clock.now()); shift.Abs() > tick*time.Second {
		m.shift = shift.Milliseconds()
	}
}

// Close stops reading and closes the connections.
func (m *MemcachedReader) Close() {
	m.stop()
	close(m.quit)
	_ = m.conn.Close()
	if m.packets != nil {
		_ = m.packets.Close()
	}
	if m.list != nil && m.keys == nil {
		_ = m.list.Close() // otherwise the request goroutine closes it
	}
}

// Progress returns the numbers of keys read and listed.
func (m *MemcachedReader) Progress() (done, all int64) { return m.done, m.all }

func (m *MemcachedReader) ask(command string) (string, error) {
	if err := m.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return "", err
	}
	if _, err := m.conn.Write([]byte(command + "\r\n")); err != nil {
		return "", err
	}
	return m.line()
}

func (m *MemcachedReader) line() (string, error) {
	line, err := m.r.ReadString('\n')
	return strings.TrimRight(line, "\r\n"), err
}

// listKeys writes all keys to the list. A crawl of the hash table lists each key once. Before 1.6.9
// memcached can only crawl its LRUs, which misses keys that move during the crawl.
func (m *MemcachedReader) listKeys() error {
	w := bufio.NewWriter(m.list)
	var line string
	var err error
	for _, by := range []string{"hash", "all"} {
		for range tries {
			line, err = m.ask("lru_crawler metadump " + by)
			if err != nil || !strings.HasPrefix(line, "BUSY") {
				break
			}
			time.Sleep(patience) // another crawl is running
		}
		if err != nil || strings.HasPrefix(line, "key=") || line == "END" {
			break
		}
	}
	if err == nil && line != "END" && !strings.HasPrefix(line, "key=") {
		return fmt.Errorf("cannot list the keys (%q): this requires memcached 1.4.31 or later, and -o lru_crawler before 1.5", line)
	}
	for ; err == nil && line != "END"; line, err = m.line() {
		if m.all%1024 == 0 {
			if err := m.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
				return err
			}
		}
		k, ok := parseListed(line)
		if !ok {
			return fmt.Errorf("unexpected line in the key list: %q", line)
		}
		m.all++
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

// parseListed reads a line like key=a%20b exp=1797949477 la=1797949377 cas=1 fetch=no cls=1 size=67.
func parseListed(line string) (k listed, ok bool) {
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
			k.expiry, _ = strconv.ParseInt(value, 10, 64) // -1 is never, too
			k.expiry = max(0, k.expiry)
		}
	}
	return k, len(k.key) > 0 && len(k.key) <= unkai.MaxKeyLen
}

// request fetches the values of all listed keys, while Read consumes the responses.
func (m *MemcachedReader) request() {
	defer close(m.asked)
	defer func() { _ = m.list.Close() }()
	var out []byte
	for {
		next := asked{keys: make([]listed, 0, askKeys)}
		out = out[:0]
		for len(next.keys)+len(next.apart) < askKeys {
			var head [9]byte
			if _, err := io.ReadFull(m.keys, head[:]); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				m.err = err
				return
			}
			k := listed{make([]byte, head[0]), int64(binary.LittleEndian.Uint64(head[1:]))}
			if _, err := io.ReadFull(m.keys, k.key); err != nil {
				m.err = err
				return
			}
			encoded := needsBase64(k.key)
			if encoded && (!m.meta || base64.StdEncoding.EncodedLen(len(k.key)) > unkai.MaxKeyLen) {
				next.apart = append(next.apart, k)
				continue
			}
			next.keys = append(next.keys, k)
			switch {
			case !m.meta && len(next.keys) == 1:
				out = append(append(out, "get "...), k.key...)
			case !m.meta:
				out = append(append(out, ' '), k.key...)
			case encoded:
				out = append(base64.StdEncoding.AppendEncode(append(out, "mg "...), k.key), " b u t f v\r\n"...)
			default:
				out = append(append(append(out, "mg "...), k.key...), " u t f v\r\n"...)
			}
		}
		if len(next.keys)+len(next.apart) == 0 {
			return
		}
		if !m.meta && len(next.keys) > 0 {
			out = append(out, "\r\n"...)
		}
		next.at = m.clock.now()
		if _, err := m.conn.Write(out); err != nil {
			m.err = err
			return
		}
		select {
		case m.asked <- next:
		case <-m.quit:
			return
		}
	}
}

// Read returns the next item, or io.EOF. The caller owns the record.
func (m *MemcachedReader) Read() (*records.Record, error) {
	for {
		read := m.readMeta
		switch {
		case len(m.now.keys) > 0 || m.open:
			if !m.meta {
				read = m.readClassic
			}
		case len(m.now.apart) > 0:
			read = m.readPacket
		default:
			next, more := <-m.asked
			if !more && m.err == nil {
				return nil, io.EOF
			}
			if !more {
				return nil, fmt.Errorf("%s: %w", m.endpoint, m.err)
			}
			m.now, m.open = next, !m.meta && len(next.keys) > 0
			continue
		}
		// Per item, because the caller may have been slow to store the previous one.
		if err := m.conn.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
			return nil, fmt.Errorf("%s: %w", m.endpoint, err)
		}
		rec, err := read()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.endpoint, err)
		}
		if rec != nil {
			if rec.Expiry != 0 {
				rec.Expiry += m.shift
			}
			return rec, nil
		}
	}
}

func (m *MemcachedReader) readMeta() (*records.Record, error) {
	k := m.now.keys[0]
	m.now.keys = m.now.keys[1:]
	m.done++
	line, err := m.line()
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
			// The response may have been buffered for long, so prefer the listed time unless the TTL has changed.
			rec.Expiry = m.clock.now().UnixMilli() + 1000*n
			if was := 1000 * k.expiry; was > m.now.at.UnixMilli()+1000*(n-tick) && was < rec.Expiry+1000*tick {
				rec.Expiry = was
			}
		case w[0] == 'f' && err == nil:
			rec.Flags = uint32(n)
		}
	}
	return rec, m.value(rec, words[1])
}

// readClassic reads one answer to a get of many keys, which leaves out those that are gone.
func (m *MemcachedReader) readClassic() (*records.Record, error) {
	line, err := m.line()
	if err != nil {
		return nil, err
	}
	words := strings.Fields(line)
	if line == "END" {
		n := int64(len(m.now.keys))
		m.done, m.Missing, m.now.keys, m.open = m.done+n, m.Missing+n, nil, false
		return nil, nil
	}
	if len(words) < 4 || words[0] != "VALUE" {
		return nil, fmt.Errorf("unexpected response: %q", line)
	}
	for len(m.now.keys) > 0 && !bytes.Equal(m.now.keys[0].key, []byte(words[1])) {
		m.done, m.Missing, m.now.keys = m.done+1, m.Missing+1, m.now.keys[1:]
	}
	if len(m.now.keys) == 0 {
		return nil, fmt.Errorf("the response has a key that was not requested: %q", words[1])
	}
	rec := &records.Record{Key: m.now.keys[0].key}
	rec.Expiry = m.now.keys[0].expiry * 1000
	m.now.keys, m.done = m.now.keys[1:], m.done+1
	flags, err := strconv.ParseUint(words[2], 10, 32)
	if err != nil {
		return nil, fmt.Errorf("unexpected response: %q", line)
	}
	rec.Flags = uint32(flags)
	return rec, m.value(rec, words[3])
}

func (m *MemcachedReader) value(rec *records.Record, size string) error {
	n, err := strconv.Atoi(size)
	if err != nil || n < 0 || n > 1<<30 {
		return fmt.Errorf("invalid value length %q", size)
	}
	b := make([]byte, n+2)
	_, err = io.ReadFull(m.r, b)
	rec.Value = b[:n]
	return err
}

// needsBase64 reports whether the text protocol needs a key in base64.
func needsBase64(key []byte) bool {
	for _, c := range key {
		if c <= ' ' || c == 0x7f {
			return true
		}
	}
	return false
}
