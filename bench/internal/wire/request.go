// Package wire is a load generator that costs little CPU time. Like redis-benchmark, it encodes a request once,
// replaces only its placeholders before each use, and skips over the reply without decoding its values.
package wire

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The placeholders of a [Request]. Each is replaced with as many digits as it has bytes, so that the lengths
// in the encoded request stay valid.
const (
	Key    = "__key__"      // A key's number, chosen for each occurrence
	Member = "__mem__"      // A member's number, chosen for each occurrence
	Unique = "___unique___" // A number that the requests of one operation share
)

// Expand replaces a placeholder in text with n.
func Expand(text, placeholder string, n int) string {
	return strings.ReplaceAll(text, placeholder, fmt.Sprintf("%0*d", len(placeholder), n))
}

// Protocol is one of a server's ports.
type Protocol int

// The protocols.
const (
	Redis Protocol = iota
	Memcached
	HTTP
)

// Request is what a client sends in one round trip.
type Request struct {
	Protocol Protocol

	encoded []byte
	replies int
	skip    func(*Conn) error // Consumes one reply
}

// Command returns a Redis command. The words of line precede args, which may contain spaces.
func Command(line string, args ...string) Request {
	words := append(strings.Fields(line), args...)
	encoded := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		encoded = fmt.Appendf(encoded, "$%d\r\n%s\r\n", len(word), word)
	}
	return Request{Redis, encoded, 1, (*Conn).skipRedis}
}

// Text returns a text or meta command of memcached, from its lines.
func Text(lines ...string) Request {
	return Request{Memcached, []byte(strings.Join(lines, "\r\n") + "\r\n"), 1, (*Conn).skipText}
}

// Store returns a text command of memcached that stores a value, such as "set".
func Store(command, key, value string) Request {
	return Text(fmt.Sprintf("%s %s 0 0 %d", command, key, len(value)), value)
}

// BinaryGet returns a get in memcached's binary protocol.
func BinaryGet(key string) Request {
	header := make([]byte, binaryHeaderLen)
	header[0] = 0x80
	binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(header[8:], uint32(len(key)))
	return Request{Memcached, append(header, key...), 1, (*Conn).skipBinary}
}

// REST returns an HTTP request. The administrative routes require its content type, and the others ignore it.
func REST(method, path, body string) Request {
	const format = "%s %s HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n" +
		"Content-Length: %d\r\n\r\n%s"
	return Request{HTTP, fmt.Appendf(nil, format, method, path, len(body), body), 1, (*Conn).skipHTTP}
}

// Pipeline joins requests of one protocol into one round trip.
func Pipeline(requests ...Request) Request {
	joined := Request{Protocol: requests[0].Protocol, skip: requests[0].skip}
	for _, r := range requests {
		joined.encoded = append(joined.encoded, r.encoded...)
		joined.replies += r.replies
	}
	return joined
}

// Times returns a pipeline that repeats r.
func (r Request) Times(n int) Request { return Pipeline(slices.Repeat([]Request{r}, n)...) }

// IsPipeline reports whether r has several replies.
func (r Request) IsPipeline() bool { return r.replies > 1 }

// Unread returns r for a client that never reads the replies.
func (r Request) Unread() Request {
	r.replies = 0
	return r
}

// ExpectMiss returns r for keys that do not exist. A reply then fails unless it is a miss.
func (r Request) ExpectMiss() Request {
	skip := r.skip
	r.skip = func(c *Conn) error {
		err := skip(c)
		if errors.Is(err, ErrMiss) {
			return nil
		}
		return cmp.Or(err, errHit)
	}
	return r
}

// Numbers supplies the values of the placeholders. A function may be nil if no request has its placeholder.
type Numbers struct{ Key, Member, Unique func() int }

// Operation is a sequence of round trips that one client repeats. It is not safe for concurrent use.
type Operation struct {
	requests []Request
	numbers  Numbers
	// These slices point into the encoded requests.
	keys, members, uniques [][]byte
}

// NewOperation copies the requests, and locates their placeholders.
func NewOperation(numbers Numbers, requests ...Request) *Operation {
	o := &Operation{numbers: numbers}
	for _, r := range requests {
		r.encoded = bytes.Clone(r.encoded)
		o.requests = append(o.requests, r)
		o.keys = append(o.keys, findAll(r.encoded, Key)...)
		o.members = append(o.members, findAll(r.encoded, Member)...)
		o.uniques = append(o.uniques, findAll(r.encoded, Unique)...)
	}
	return o
}

func findAll(encoded []byte, placeholder string) (found [][]byte) {
	for {
		start := bytes.Index(encoded, []byte(placeholder))
		if start < 0 {
			return found
		}
		end := start + len(placeholder)
		found = append(found, encoded[start:end])
		encoded = encoded[end:]
	}
}

// renumber replaces all placeholders.
func (o *Operation) renumber() {
	for _, digits := range o.keys {
		putDigits(digits, o.numbers.Key())
	}
	for _, digits := range o.members {
		putDigits(digits, o.numbers.Member())
	}
	if len(o.uniques) == 0 {
		return
	}
	unique := o.numbers.Unique()
	for _, digits := range o.uniques {
		putDigits(digits, unique)
	}
}

func putDigits(digits []byte, n int) {
	for i := len(digits) - 1; i >= 0; i-- {
		digits[i] = '0' + byte(n%10)
		n /= 10
	}
}
