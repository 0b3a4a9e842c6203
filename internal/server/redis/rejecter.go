package redis

import (
	"errors"
	"io"
	"slices"

	"unkai/internal/core/resp"
)

// rejecter has one error reply for each request that is written to it. Libraries report an error only after
// all replies of a pipeline, and may resend the pipeline if the connection closes earlier.
//
// The frontend uses it when the rest of a pipeline must not run, because the server drains or the pipeline is too
// long. The frontend writes the remaining input to it, sends what it reads from it, and closes the connection.
type rejecter struct {
	parser   resp.Parser
	input    []byte
	isBroken bool // The input is not valid
	requests int
	reply    []byte
	unread   []byte // Of the current reply
}

// NewRejecter returns the result of frontend.Protocol.NewRejecter. It continues where a parser has stopped.
func NewRejecter(parser resp.Parser, cause error) io.ReadWriter {
	parser.Limits = loginLimits // It need not keep a large request
	reply := notApplied(cause)
	return &rejecter{parser: parser, reply: reply.Append(nil, resp.RESP2)}
}

func (c *conn) NewRejecter(cause error) io.ReadWriter { return NewRejecter(c.parser, cause) }

func (r *rejecter) Write(b []byte) (int, error) {
	input := slices.Concat(r.input, b)
	for !r.isBroken {
		args, n, err := r.parser.Parse(input, nil)
		input = input[n:]
		if errors.Is(err, resp.ErrIncomplete) {
			r.input = input
			break
		}
		if len(args) > 0 || err != nil {
			r.requests++
		}
		_, r.isBroken = errors.AsType[resp.ProtocolError](err)
	}
	return len(b), nil
}

func (r *rejecter) Read(b []byte) (n int, err error) {
	for n < len(b) {
		if len(r.unread) == 0 {
			if r.requests == 0 {
				return n, io.EOF
			}
			r.requests--
			r.unread = r.reply
		}
		copied := copy(b[n:], r.unread)
		r.unread = r.unread[copied:]
		n += copied
	}
	return n, nil
}
