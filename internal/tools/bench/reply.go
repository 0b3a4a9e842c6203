package bench

import (
	"bytes"
	"fmt"
	"strconv"
)

// maxLine limits an unterminated reply line. The longest valid line contains a key.
const maxLine = 2048

type outcome uint8

const (
	replyIncomplete outcome = iota
	replyOK                 // A hit or a successful set
	replyMiss
	replyWrongValue // A hit with a value that was never stored under the key
	replyError      // The message is in replyParser.errorLine
)

// replyParser parses replies incrementally, as their bytes arrive. It is ready for use once
// requestEncoder is set.
type replyParser struct {
	*requestEncoder
	verify bool

	partialLine []byte
	valueLen    int    // Length of the value being read
	remaining   int    // Unread bytes of the value and its CRLF
	expectEnd   bool   // An END line follows the value
	mismatch    bool   // The key or value is not the expected one
	errorLine   []byte // Aliases the input or partialLine
}

// parseReply consumes b until the reply to a request for key id is complete, and returns the
// remaining bytes. An error is a protocol violation, after which the parser is unusable.
func (r *replyParser) parseReply(k opKind, id uint64, b []byte) (outcome, []byte, error) {
	for len(b) > 0 {
		if r.remaining > 0 {
			n := min(r.remaining, len(b))
			if err := r.consumeValue(id, b[:n]); err != nil {
				return 0, nil, err
			}
			b = b[n:]
			r.remaining -= n
			if r.remaining > 0 {
				break
			}
			if !r.expectEnd {
				return r.hitOutcome(), b, nil
			}
			continue
		}
		line, rest, ok, err := r.cutLine(b)
		if err != nil || !ok {
			return replyIncomplete, nil, err
		}
		b = rest
		o, err := r.parseLine(k, id, line)
		r.partialLine = r.partialLine[:0] // Safe to reset only now, because line may alias it
		if err != nil || o != replyIncomplete {
			return o, b, err
		}
	}
	return replyIncomplete, nil, nil
}

// cutLine returns the first line of b, joined to partialLine and without its terminator. If b has
// no complete line, cutLine buffers it and ok is false.
func (r *replyParser) cutLine(b []byte) (line, rest []byte, ok bool, err error) {
	n := bytes.IndexByte(b, '\n')
	if n < 0 {
		if len(r.partialLine)+len(b) > maxLine {
			return nil, nil, false, fmt.Errorf("the server sent a line longer than %d bytes", maxLine)
		}
		r.partialLine = append(r.partialLine, b...)
		return nil, nil, false, nil
	}
	line, rest = b[:n], b[n+1:]
	if len(r.partialLine) > 0 {
		r.partialLine = append(r.partialLine, line...)
		line = r.partialLine
	}
	n = len(line)
	if n > 0 && line[n-1] == '\r' {
		line = line[:n-1]
	}
	return line, rest, true, nil
}

// parseLine parses one line of the reply to a request of kind k. It returns replyIncomplete if a
// value follows.
func (r *replyParser) parseLine(k opKind, id uint64, line []byte) (outcome, error) {
	switch {
	case r.expectEnd:
		if string(line) != "END" {
			return 0, unexpectedReplyError("END", line)
		}
		r.expectEnd = false
		return r.hitOutcome(), nil
	case k == opSet && (string(line) == "STORED" || string(line) == "HD"):
		return replyOK, nil
	case k == opGet && len(line) > 2 && line[0] == 'V' && line[1] == 'A': // VALUE, or VA in the meta protocol
		return replyIncomplete, r.parseValueHeader(id, line)
	case k == opGet && (string(line) == "END" || string(line) == "EN"):
		return replyMiss, nil
	case isError(line):
		r.errorLine = line
		return replyError, nil
	}
	return 0, unexpectedReplyError("the reply to a "+k.String(), line)
}

func (r *replyParser) parseValueHeader(id uint64, line []byte) error {
	size := line[3:] // VA <size>
	r.mismatch = false
	if r.replyKeyOffset >= 0 { // VALUE <key> <flags> <size>
		end := r.replyKeyOffset + r.keyLen
		if len(line) < end+3 || line[end] != ' ' {
			return unexpectedReplyError("a value", line)
		}
		r.mismatch = r.verify && !r.isKey(line[r.replyKeyOffset:end], id)
		size = line[end+1:]
		size = size[bytes.IndexByte(size, ' ')+1:]
		r.expectEnd = true
	}
	n := 0
	for _, c := range size {
		if c < '0' || c > '9' || n > MaxValueLen {
			return unexpectedReplyError("the size of a value", line)
		}
		n = n*10 + int(c-'0')
	}
	if len(size) == 0 || n > MaxValueLen {
		return unexpectedReplyError("the size of a value", line)
	}
	if r.verify && (n < r.minValueLen || n > r.maxValueLen) {
		r.mismatch = true
	}
	r.valueLen, r.remaining = n, n+len("\r\n")
	return nil
}

// consumeValue checks the next bytes of a value and its CRLF.
func (r *replyParser) consumeValue(id uint64, b []byte) error {
	offset := r.valueLen + len("\r\n") - r.remaining
	if valueBytes := min(len(b), r.valueLen-offset); valueBytes > 0 {
		if r.verify && !r.mismatch {
			r.mismatch = !r.values.isValuePart(id, offset, b[:valueBytes])
		}
		offset, b = offset+valueBytes, b[valueBytes:]
	}
	// Any other bytes must continue the CRLF, which may arrive in two parts.
	if len(b) > 0 && string(b) != "\r\n"[offset-r.valueLen:][:len(b)] {
		return unexpectedReplyError("the end of a value", b)
	}
	return nil
}

func (r *replyParser) hitOutcome() outcome {
	if r.mismatch {
		return replyWrongValue
	}
	return replyOK
}

func isError(line []byte) bool {
	kind, _, _ := bytes.Cut(line, []byte{' '})
	return string(kind) == "SERVER_ERROR" || string(kind) == "CLIENT_ERROR" || string(kind) == "ERROR"
}

func unexpectedReplyError(want string, got []byte) error {
	return fmt.Errorf("expected %s, but the server sent %s", want, strconv.Quote(string(got[:min(len(got), 80)])))
}
