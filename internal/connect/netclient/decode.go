package netclient

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

const (
	// maxBlockLen limits a data block in a reply: all siblings of a key, or a routing table.
	// A longer block fails the connection before the client allocates memory for it.
	maxBlockLen = 4 * kv.MaxValueLen
	// maxStatsLines ends the reply of a server that never sends END.
	maxStatsLines = 10_000
)

// replyReader parses replies. After any error other than a *ServerError, the connection is unusable.
//
// The replies are those of memcached's meta protocol: VA has a value, HD reports success without one, EN and NF
// report a miss, EX a different CAS unique, and NS a failed precondition. docs/reference/PROTOCOL.md describes
// Unkai's extensions, such as the V flag for siblings.
type replyReader struct {
	*bufio.Reader
	server serverInfo
}

// readLine returns the next line, which is valid until the next read. It returns an error reply as
// a *ServerError, except that "CLIENT_ERROR unauthenticated" returns ErrLoginRequired. A CLOSING
// line returns errServerClosing.
func (r *replyReader) readLine() ([]byte, error) {
	line, err := r.ReadSlice('\n')
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("the server closed the connection: %w", err)
	}
	if err != nil {
		return nil, err
	}
	line = bytes.TrimRight(line, "\r\n")
	switch code, _ := cutToken(line); string(code) {
	case "ERROR", "CLIENT_ERROR", "SERVER_ERROR":
		if string(line) == "CLIENT_ERROR unauthenticated" {
			return nil, ErrLoginRequired
		}
		return nil, &ServerError{string(line)}
	case "CLOSING":
		return nil, errServerClosing
	}
	return line, nil
}

func cutToken(line []byte) (token, rest []byte) {
	token, rest, _ = bytes.Cut(line, []byte(" "))
	return token, rest
}

// numberParser parses the numbers of a line, and remembers whether any was invalid.
type numberParser struct{ failed bool }

func (p *numberParser) parseUint(token []byte, bits int) uint64 {
	n, err := strconv.ParseUint(string(token), 10, bits)
	p.failed = p.failed || err != nil
	return n
}

// parseTime parses an expiration time of the extensions: 0 or @MILLISECONDS.
func (p *numberParser) parseTime(token []byte) int64 {
	return int64(p.parseUint(bytes.TrimPrefix(token, []byte("@")), 63))
}

// readBlock reads a data block of n bytes into a new slice.
func (r *replyReader) readBlock(n uint64) ([]byte, error) {
	if n > maxBlockLen {
		return nil, fmt.Errorf("a reply of %d bytes exceeds the limit of %d", n, maxBlockLen)
	}
	block := make([]byte, n+2)
	if _, err := io.ReadFull(r, block); err != nil {
		return nil, err
	}
	if string(block[n:]) != "\r\n" {
		return nil, errors.New("a value in a reply has the wrong length")
	}
	return block[:n:n], nil
}

// readStats reads the reply to a command such as "stats settings".
func (r *replyReader) readStats() (map[string]string, error) {
	stats := map[string]string{}
	for range maxStatsLines {
		line, err := r.readLine()
		if err != nil || string(line) == "END" {
			return stats, err
		}
		stat, ok := strings.CutPrefix(string(line), "STAT ")
		if !ok {
			return nil, unexpectedReplyError(line)
		}
		name, value, _ := strings.Cut(stat, " ")
		stats[name] = value
	}
	return nil, fmt.Errorf("the reply to stats has more than %d lines", maxStatsLines)
}

// readResult reads the reply to op. It must not read the bytes of op's key and values, because the
// caller may have returned.
func (r *replyReader) readResult(op *kv.Op) (kv.Result, error) {
	res, ttl, err := r.readMetaReply(op)
	if e, ok := errors.AsType[*ServerError](err); ok {
		res, err = e.toResult(), nil
	}
	if err != nil {
		return res, err
	}
	if ttl >= 0 { // memcached reports only a TTL
		res.Item.Expiry = r.server.now() + ttl
	}
	return res, nil
}

// readMetaReply reads a meta reply and its data block. If the item expires and the server does not
// report when, ttl is the remaining time in milliseconds. Otherwise it is negative.
func (r *replyReader) readMetaReply(op *kv.Op) (res kv.Result, ttl int64, err error) {
	line, err := r.readLine()
	if err != nil {
		return res, -1, err
	}
	var p numberParser
	code, flags := cutToken(line)
	hasBlock := string(code) == "VA"
	isArithmetic := op.Kind == kv.Increment || op.Kind == kv.Decrement
	switch string(code) {
	case "VA":
		var size []byte
		size, flags = cutToken(flags)
		res.Size = int(p.parseUint(size, 31))
	case "HD":
	case "EN", "NF":
		return kv.Result{Status: kv.Miss}, -1, nil
	case "EX":
		return kv.Result{Status: kv.Exists}, -1, nil
	case "NS":
		return kv.Result{Status: kv.NotStored}, -1, nil
	default:
		return res, -1, unexpectedReplyError(line)
	}
	res.Status = kv.OK
	// Assume the expiration time that op has requested. A t flag in the reply overrides it.
	res.Item.Expiry = max(op.Expiry, 0)
	ttl = -1
	if op.Expiry < 0 { // A negative Expiry is a TTL
		ttl = -op.Expiry
	}
	for len(flags) > 0 {
		var flag []byte
		flag, flags = cutToken(flags)
		if len(flag) < 2 {
			res.Item.Stale = res.Item.Stale || string(flag) == "X"
			continue
		}
		switch arg := flag[1:]; {
		case flag[0] == 'c':
			res.Item.CAS = p.parseUint(arg, 64)
		case flag[0] == 'f':
			res.Item.Flags = uint32(p.parseUint(arg, 32))
		case flag[0] == 'V':
			// The reply to a write has the number of stored values, but not their contents.
			siblings := max(p.parseUint(arg, 16), 1) - 1
			if siblings > kv.MaxBeside {
				return res, -1, unexpectedReplyError(line)
			}
			res.Siblings = make([]kv.Item, siblings)
		case flag[0] != 't': // The remaining cases are the forms of the t flag
		case string(arg) == "-1":
			res.Item.Expiry, ttl = 0, -1
		case arg[0] == '@':
			res.Item.Expiry, ttl = p.parseTime(arg), -1
		default:
			ttl = int64(min(p.parseUint(arg, 63), 1<<50)) * 1000
		}
	}
	expectsBlock := isArithmetic || (op.Kind == kv.Get && !op.NoValue)
	if p.failed || hasBlock != expectsBlock {
		return res, -1, unexpectedReplyError(line)
	}
	if !hasBlock {
		return res, ttl, nil
	}
	block, err := r.readBlock(uint64(res.Size))
	switch {
	case err != nil:
	case isArithmetic:
		res.Number, err = strconv.ParseUint(string(bytes.TrimSpace(block)), 10, 64) // memcached may pad it
	case r.server.readsAllValues(op):
		// The request had the V flag, because op needs the siblings or the index terms.
		err = decodeValues(block, op, &res)
	default:
		res.Item.Value = toRequestedValue(op, nil, block)
	}
	return res, ttl, err
}

// toRequestedValue returns the plain value, or the raw value if op.Kept requests it. A raw value starts with a header
// that holds the explicit index terms. Without terms it has no header, unless the value itself looks like one.
func toRequestedValue(op *kv.Op, explicit, value []byte) []byte {
	if op.Kept && (len(explicit) > 0 || terms.HasMagicPrefix(value)) {
		return append(terms.AppendExplicit(nil, explicit), value...)
	}
	return value
}

// decodeValues parses the data block of mg with the V flag into res. Each value has a line with its
// length, flags, expiration time and the length of its index terms. The terms and the value follow.
func decodeValues(block []byte, op *kv.Op, res *kv.Result) error {
	var items []kv.Item
	for len(block) > 0 || len(items) == 0 {
		line, rest, _ := bytes.Cut(block, []byte("\r\n"))
		f := bytes.Fields(line)
		if len(f) != 4 {
			return unexpectedReplyError(line)
		}
		var p numberParser
		length, termsLen := p.parseUint(f[0], 31), p.parseUint(f[3], 16)
		it := kv.Item{Flags: uint32(p.parseUint(f[1], 32)), Expiry: p.parseTime(f[2]), CAS: res.Item.CAS}
		if p.failed || termsLen > length || length+2 > uint64(len(rest)) {
			return unexpectedReplyError(line)
		}
		it.Value = toRequestedValue(op, rest[:termsLen], rest[termsLen:length:length])
		if len(items) == 0 {
			res.Size = int(length - termsLen)
		}
		items = append(items, it)
		block = rest[length+2:]
	}
	items[0].Stale = res.Item.Stale
	res.Item = items[0]
	if op.Siblings {
		res.Siblings = items[1:]
	}
	return nil
}
