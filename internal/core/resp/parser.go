package resp

import (
	"errors"
)

const (
	// maxHeaderLen exceeds the length of any valid line that announces an array or a bulk string.
	maxHeaderLen = 24
	// maxBulkLen is Redis's limit. A larger length is a protocol error.
	maxBulkLen = 512 << 20
)

// Errors after which the parser can continue.
var (
	ErrIncomplete      = errors.New("incomplete request")
	ErrArgTooLarge     = errors.New("value exceeds --max-value")
	ErrRequestTooLarge = errors.New("the request is too large; split it")
)

// ProtocolError means that the start of the next request is unknown, so the connection must close.
type ProtocolError string

func (e ProtocolError) Error() string { return "Protocol error: " + string(e) }

// Limits restricts requests. The parser discards a request that exceeds a limit as it arrives.
type Limits struct {
	Args       int
	ArgLen     int
	RequestLen int
}

// Parser splits a client's input into requests. Its work is linear in the length of the input, however the input
// is split across calls.
type Parser struct {
	Limits Limits

	// The position in an incomplete request.
	offset   int   // Bytes of the input that were examined
	argsLeft int   // Arguments that end after offset
	inBulk   bool  // offset follows the header of an argument
	bulkLeft int   // Bytes of that argument after offset, without CRLF
	rejected error // Why the request is being discarded

	discarded discardedRequest
}

// Parse appends the arguments of the first request in input to args. They may alias input, and an
// empty request has none. The caller must remove n bytes from the input, also after an error.
func (p *Parser) Parse(input []byte, args [][]byte) (_ [][]byte, n int, err error) {
	resumed := p.argsLeft > 0
	if !resumed {
		if len(input) == 0 {
			return args, 0, ErrIncomplete
		}
		if input[0] != '*' {
			return p.parseInline(input, args)
		}
		count, n, err := parseHeader(input, "invalid multibulk length")
		if err != nil || count <= 0 {
			return args, n, err
		}
		p.argsLeft, p.offset = count, n
		if count > p.Limits.Args {
			p.rejected = ErrRequestTooLarge
		}
	}
	all, err := p.parseArgs(input, args, !resumed)
	if err != nil && p.rejected == nil {
		return args, 0, err
	}
	n, p.offset = p.offset, 0
	if p.rejected != nil {
		p.discarded.consume(input[:n])
	}
	switch {
	case err != nil:
		return args, n, err
	case p.rejected != nil:
		err, p.rejected = p.rejected, nil
		return args, n, err
	case resumed: // The input may have moved since the first arguments were examined
		return p.Parse(input, args)
	}
	return all, n, nil
}

// parseArgs advances to the end of the request, or as far as the input allows.
func (p *Parser) parseArgs(input []byte, args [][]byte, collect bool) ([][]byte, error) {
	for ; p.argsLeft > 0; p.argsLeft-- {
		if !p.inBulk {
			if err := p.parseBulkHeader(input[p.offset:]); err != nil {
				return nil, err
			}
		}
		start, end := p.offset, p.offset+p.bulkLeft
		if end+2 > len(input) {
			p.offset = min(end, len(input))
			p.bulkLeft = end - p.offset
			return nil, ErrIncomplete
		}
		if input[end] != '\r' || input[end+1] != '\n' {
			return nil, ProtocolError("the bulk length does not match the data")
		}
		if collect && p.rejected == nil {
			args = append(args, input[start:end:end])
		}
		p.offset, p.inBulk = end+2, false
	}
	return args, nil
}

func (p *Parser) parseBulkHeader(input []byte) error {
	const invalid = ProtocolError("invalid bulk length")
	if len(input) > 0 && input[0] != '$' {
		return ProtocolError("expected '$', got '" + string(input[:1]) + "'")
	}
	length, n, err := parseHeader(input, invalid)
	switch {
	case err != nil:
		return err
	case length < 0:
		return invalid
	case p.rejected != nil:
	case length > p.Limits.ArgLen:
		p.rejected = ErrArgTooLarge
	case p.offset+length > p.Limits.RequestLen:
		p.rejected = ErrRequestTooLarge
	}
	p.offset += n
	p.inBulk, p.bulkLeft = true, length
	return nil
}

// parseHeader parses a line that consists of a type marker and a number. n is the line's length.
func parseHeader(input []byte, invalid ProtocolError) (number, n int, err error) {
	sign, first := 1, 1
	if len(input) > 1 && input[1] == '-' {
		sign, first = -1, 2
	}
	var value int64
	for n = first; n < len(input) && input[n]-'0' <= 9; n++ {
		value = value*10 + int64(input[n]-'0')
		if value > maxBulkLen || n > maxHeaderLen {
			return 0, 0, invalid
		}
	}
	switch {
	case n+2 > len(input):
		return 0, 0, ErrIncomplete
	case n == first || input[n] != '\r' || input[n+1] != '\n':
		return 0, 0, invalid
	}
	return sign * int(value), n + 2, nil
}

// RequestLen returns the length that the input needs to complete the request, or 0 if it is unknown.
func (p *Parser) RequestLen() int {
	if p.argsLeft != 1 || !p.inBulk {
		return 0
	}
	return p.offset + p.bulkLeft + len("\r\n")
}

// Reject makes Parse discard the incomplete request and then return reason. It returns false for an
// inline request.
func (p *Parser) Reject(reason error) bool {
	if p.argsLeft > 0 {
		p.rejected = reason
	}
	return p.argsLeft > 0
}

// IsDiscarding reports whether the parser is in the middle of a rejected request.
func (p *Parser) IsDiscarding() bool { return p.rejected != nil }
