package resp

import "bytes"

// Limits of what the parser keeps of a discarded request.
const (
	maxKeptArgs  = 256
	maxKeptBytes = 16 << 10
)

// discardedRequest keeps the short arguments of a request that the parser discards as it arrives. The server
// needs the command's name and keys, because a SET whose value is too large still removes the old value from a cache.
type discardedRequest struct {
	args      [][]byte // Each ends with CRLF, or is nil if it was too long
	keptBytes int
	bulkLeft  int  // Bytes of the current argument that have yet to arrive, with CRLF
	isKept    bool // The current argument is the last of args, and is not nil
}

// consume takes the next bytes of the request. The parser has validated them, and never splits a header.
func (d *discardedRequest) consume(input []byte) {
	for len(input) > 0 {
		if d.bulkLeft > 0 {
			n := min(d.bulkLeft, len(input))
			if d.isKept {
				d.args[len(d.args)-1] = append(d.args[len(d.args)-1], input[:n]...)
			}
			d.bulkLeft -= n
			input = input[n:]
			continue
		}
		length, n, err := parseHeader(input, "")
		if err != nil {
			return
		}
		if input[0] == '$' {
			d.startArg(length + len("\r\n"))
		}
		input = input[n:]
	}
}

func (d *discardedRequest) startArg(size int) {
	d.bulkLeft = size
	d.isKept = false
	if len(d.args) == maxKeptArgs {
		return
	}
	d.args = append(d.args, nil)
	if d.keptBytes+size <= maxKeptBytes {
		d.keptBytes += size
		d.isKept = true
	}
}

// TakeDiscarded returns the first arguments of the request that was just discarded. One that was too long to keep
// is empty.
func (p *Parser) TakeDiscarded() [][]byte {
	args := p.discarded.args
	p.discarded = discardedRequest{}
	for i := range args {
		args[i] = bytes.TrimSuffix(args[i], []byte("\r\n"))
	}
	return args
}
