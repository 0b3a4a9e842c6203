package loader

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/ledger"
)

// This file lists the keys of a memcached, and keeps them in a temporary file. The server's crawler blocks on a slow
// reader.

const (
	// These control retries while another client is using the crawler, or while the hash table grows.
	// Together they give the server one minute to finish.
	busyRetryInterval = 200 * time.Millisecond
	maxBusyAttempts   = 300
	// maxLRUCrawls limits the attempts to find the keys that earlier crawls of the LRUs have missed.
	maxLRUCrawls = 10
	keyHeadBytes = 1 + 8 + 4
	// maxUnsyncedKeyBytes is the step in which keyFile is fsynced.
	maxUnsyncedKeyBytes = 2 << 20
)

var (
	errCrawlerBusy  = errors.New("the server's crawler is busy: try again later")
	errUnknownCrawl = errors.New("the server has no such crawl")
)

// listKeys writes each key to keyFile once. A crawl of the hash table finds every key.
func (m *MemcachedReader) listKeys() error {
	if m.isOlderThan(1, 5, 4) { // 1.4.31 added the crawl, but without the final line
		return fmt.Errorf("memcached %.20q does not mark the end of its key list: this requires 1.5.4 or later",
			m.startStats["version"])
	}
	w := bufio.NewWriter(io.NewOffsetWriter(m.keyFile, 0))
	save := func(k listedKey) error {
		m.keysListed++
		head := binary.LittleEndian.AppendUint64([]byte{byte(len(k.key))}, uint64(k.expiry))
		_, err := w.Write(append(binary.LittleEndian.AppendUint32(head, k.size), k.key...))
		return err
	}
	err := m.crawl("hash", save)
	if errors.Is(err, errUnknownCrawl) {
		err = m.crawlLRUs(save)
	}
	if err != nil {
		return fmt.Errorf("list the keys: %w", err)
	}
	return w.Flush()
}

// crawlLRUs lists the keys of a memcached before 1.6.9. Its crawl misses the items that move in the LRUs, as they do
// after a read. The listing is complete after a crawl in which none has moved, or if it has as many keys as the server.
func (m *MemcachedReader) crawlLRUs(save func(listedKey) error) error {
	seen := ledger.New() // A set of keys in bounded memory. Any CAS but 0 adds a key
	defer seen.Close()
	saveOnce := func(k listedKey) error {
		before := seen.Len()
		if err := seen.Put(k.key, ledger.Entry{CAS: 1}); err != nil || seen.Len() == before {
			return err
		}
		return save(k)
	}
	before := m.startStats
	for range maxLRUCrawls {
		if err := m.crawl("all", saveOnce); err != nil {
			return err
		}
		after, err := readPlainStats(m.conn, m.r)
		hasMoves := hasChanged(before, after, "moves_to_cold", "moves_to_warm", "moves_within_lru", "get_hits")
		if err != nil || !hasMoves || seen.Len() >= parseStat(after, "curr_items") {
			return err
		}
		before = after
	}
	m.MayLackKeys = true
	return nil
}

// crawl waits until the crawler is free, and passes each key to visit.
func (m *MemcachedReader) crawl(mode string, visit func(listedKey) error) error {
	for range maxBusyAttempts {
		if err := m.crawlOnce(mode, visit); !errors.Is(err, errCrawlerBusy) {
			return err
		}
		if err := wait.Sleep(m.ctx, busyRetryInterval); err != nil {
			return err
		}
	}
	return errCrawlerBusy
}

func (m *MemcachedReader) crawlOnce(mode string, visit func(listedKey) error) error {
	line, err := m.sendCommand("lru_crawler metadump " + mode)
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(line, "BUSY"), strings.HasPrefix(line, "ERROR locked"):
		return errCrawlerBusy
	case strings.HasPrefix(line, "BADCLASS"):
		return errUnknownCrawl
	case line != "END" && !strings.HasPrefix(line, "key="):
		return fmt.Errorf("the server replied %.100q: this requires memcached 1.5.4 or later, "+
			"without -X or -o no_lru_crawler", line)
	}
	for ; err == nil && line != "END"; line, err = m.readLine() {
		k, ok := parseMetadumpLine(line)
		if !ok {
			return fmt.Errorf("unexpected line: %.300q", line)
		}
		if err := visit(k); err != nil {
			return err
		}
	}
	return err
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
		case "size":
			size, _ := strconv.ParseUint(value, 10, 32) // It only limits a chunk
			k.size = uint32(size)
		}
	}
	return k, len(k.key) > 0 && len(k.key) <= kv.MaxKeyLen
}

// nextChunk returns the next keys of keyFile, or none at its end.
func (m *MemcachedReader) nextChunk() (keys []listedKey, _ error) {
	const requestOverhead = 16
	if err := m.ctx.Err(); err != nil {
		return nil, err
	}
	var requestBytes, valueBytes int64
	for requestBytes < maxChunkRequestBytes && valueBytes < maxChunkValueBytes {
		var head [keyHeadBytes]byte
		if _, err := io.ReadFull(m.keyReader, head[:]); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		k := listedKey{
			key:    make([]byte, head[0]),
			expiry: int64(binary.LittleEndian.Uint64(head[1:])),
			size:   binary.LittleEndian.Uint32(head[9:]),
		}
		if _, err := io.ReadFull(m.keyReader, k.key); err != nil {
			return nil, err
		}
		keys = append(keys, k)
		requestBytes += int64(len(k.key)) + requestOverhead
		valueBytes += int64(k.size)
	}
	return keys, nil
}
