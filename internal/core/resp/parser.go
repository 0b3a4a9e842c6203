package resp

import (
	"errors"
	"slices"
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

// errReported marks the rest of a request that has had its error.
var errReported = errors.New("already reported")

// ProtocolError means that the start of the next request is unknown, so the connection must close.
type ProtocolError string

func (e ProtocolError) Error() string { return "Protocol error: " + string(e) }

// Limits restricts requests. The parser discards a request that exceeds a limit as it arrives.
type Limits struct {
	Args       int
	ArgLen     int
	RequestLen int
}

// ManyArgs is the number of arguments from which a request reserves their memory.
const ManyArgs = 1024

// Memory is the budget for the arguments of requests.
type Memory interface {
	// ReserveArgs is called when a request has arrived, and for an array before its arguments are listed.
	// An error rejects it.
	ReserveArgs(n int) error
}

// Parser splits a client's input into requests. Its work is linear in the length of the input, however the input
// is split across calls.
type Parser struct {
	Limits Limits
	Memory Memory // May be nil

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
//
// A request with too many arguments gets its error at its header. The rest of it counts as an empty request.
func (p *Parser) Parse(input []byte, args [][]byte) (_ [][]byte, n int, err error) {
	// parseArgs collects the arguments itself if the request starts in this call and has few of them. Otherwise it only
	// checks them, and listArgs collects them once the request is complete.
	collect := false
	if p.argsLeft == 0 {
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
		p.argsLeft = count
		if count > p.Limits.Args {
			p.rejected = errReported
			return args, n, ErrRequestTooLarge
		}
		p.offset = n
		collect = count < ManyArgs
	}
	all, err := p.parseArgs(input, args, collect)
	if err != nil && p.rejected == nil {
		return args, 0, err
	}
	n, p.offset = p.offset, 0
	if err == nil && p.rejected == nil && !collect {
		all, p.rejected = p.listArgs(input[:n], args)
	}
	if p.rejected == nil {
		return all, n, nil
	}
	// The request is rejected. The caller drops its bytes as they arrive, and gets the reason when the request ends.
	isReported := errors.Is(p.rejected, errReported)
	if !isReported {
		p.discarded.consume(input[:n])
	}
	if err != nil {
		return args, n, err
	}
	err, p.rejected = p.rejected, nil
	if isReported {
		return args, n, nil
	}
	return args, n, err
}

// listArgs appends the arguments of a request that parseArgs has checked. The input may have moved since it examined
// the first ones.
func (p *Parser) listArgs(request []byte, args [][]byte) ([][]byte, error) {
	count, n, _ := parseHeader(request, "")
	if err := p.reserveArgs(count); err != nil {
		return args, err
	}
	args = slices.Grow(args, count)
	for range count {
		length, headerLen, _ := parseHeader(request[n:], "")
		start := n + headerLen
		args = append(args, request[start:start+length:start+length])
		n = start + length + len("\r\n")
	}
	return args, nil
}

func (p *Parser) reserveArgs(count int) error {
	if count < ManyArgs || p.Memory == nil {
		return nil
	}
	return p.Memory.ReserveArgs(count)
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
	if p.argsLeft > 0 && p.rejected == nil {
		p.rejected = reason
	}
	return p.argsLeft > 0
}

// IsDiscarding reports whether the parser is in the middle of a rejected request.
func (p *Parser) IsDiscarding() bool { return p.rejected != nil }
