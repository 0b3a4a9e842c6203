package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
)

// ErrMiss is the result of a reply that has no value. A miss is cheaper than a hit, so it must not be timed as one.
var ErrMiss = errors.New("the reply has no value")

// errHit is the result of a reply that has a value, if its request expects a miss.
var errHit = errors.New("the reply has a value, but its key should be missing")

// ReplyError is the text of an error reply.
type ReplyError string

func (e ReplyError) Error() string { return "error reply: " + string(e) }

const binaryHeaderLen = 24

// readLine returns a line without its end. The line is not empty, and is valid until the next read.
func (c *Conn) readLine() ([]byte, error) {
	line, err := c.replies.ReadSlice('\n')
	if err != nil {
		return nil, err
	}
	if len(line) <= len("\r\n") {
		return nil, fmt.Errorf("invalid reply %q", line)
	}
	return line[:len(line)-len("\r\n")], nil
}

// skipValue consumes a value and its line end.
func (c *Conn) skipValue(length []byte) error {
	n, err := strconv.Atoi(string(length))
	if err != nil {
		return err
	}
	_, err = c.replies.Discard(n + len("\r\n"))
	return err
}

// skipRedis consumes a RESP2 reply. An empty array counts as a miss, because it is the range of a missing key.
func (c *Conn) skipRedis() error {
	line, err := c.readLine()
	if err != nil {
		return err
	}
	if string(line) == "*0" {
		return ErrMiss
	}
	return c.skipRedisElement(line)
}

// skipRedisElement consumes the rest of the element that starts with line.
func (c *Conn) skipRedisElement(line []byte) error {
	switch {
	case line[0] == '+' || line[0] == ':':
		return nil
	case string(line) == "$-1" || string(line) == "*-1":
		return ErrMiss
	case line[0] == '$':
		return c.skipValue(line[1:])
	case line[0] != '*':
		return ReplyError(line)
	}
	n, err := strconv.Atoi(string(line[1:]))
	if err != nil {
		return err
	}
	return c.skipRedisArray(n)
}

// skipRedisArray consumes n elements. The array is a miss if any element is.
func (c *Conn) skipRedisArray(n int) (miss error) {
	for range n {
		line, err := c.readLine()
		if err != nil {
			return err
		}
		switch err := c.skipRedisElement(line); {
		case errors.Is(err, ErrMiss):
			miss = err
		case err != nil:
			return err
		}
	}
	return miss
}

// skipText consumes a reply of memcached's text or meta protocol. A multi-get is a miss only if it finds no key.
func (c *Conn) skipText() error {
	for values := 0; ; values++ {
		line, err := c.readLine()
		if err != nil {
			return err
		}
		switch string(word(line, 0)) {
		case "VALUE":
			if err := c.skipValue(word(line, 3)); err != nil {
				return err
			}
		case "VA":
			return c.skipValue(word(line, 1))
		case "END":
			if values == 0 {
				return ErrMiss
			}
			return nil
		case "EN", "NF", "NOT_FOUND":
			return ErrMiss
		case "STORED", "DELETED", "TOUCHED", "OK", "HD":
			return nil
		default:
			if isCounter := '0' <= line[0] && line[0] <= '9'; isCounter {
				return nil
			}
			return ReplyError(line)
		}
	}
}

// word returns word i of a line, or nil.
func word(line []byte, i int) (w []byte) {
	for range i + 1 {
		w, line, _ = bytes.Cut(line, []byte(" "))
	}
	return w
}

func (c *Conn) skipBinary() error {
	header, err := c.replies.Peek(binaryHeaderLen)
	if err != nil {
		return err
	}
	status := binary.BigEndian.Uint16(header[6:])
	bodyLen := binary.BigEndian.Uint32(header[8:])
	if _, err := c.replies.Discard(binaryHeaderLen + int(bodyLen)); err != nil {
		return err
	}
	if status != 0 {
		return ReplyError(fmt.Sprintf("status %#x", status))
	}
	return nil
}

func (c *Conn) skipHTTP() error {
	response, err := http.ReadResponse(c.replies, nil)
	if err != nil {
		return err
	}
	if response.StatusCode < http.StatusMultipleChoices {
		_, err = io.Copy(io.Discard, response.Body)
		return errors.Join(err, response.Body.Close())
	}
	text, err := io.ReadAll(response.Body)
	reply := ReplyError(fmt.Sprintf("%s: %s", response.Status, bytes.TrimSpace(text)))
	return errors.Join(reply, err, response.Body.Close())
}
