package peer

import (
	"strings"

	"unkai/internal/core/errcode"
)

// A rejection carries the code of its error as a suffix.
const (
	codeOpen  = " [code="
	codeClose = "]"
)

// RejectError is like Reject, and also sends the error's code if it has one.
// The caller can then identify the error without matching its text; see package errcode.
func (req *Request) RejectError(err error) {
	reason := err.Error()
	if code := errcode.Of(err); code != "" {
		reason += codeOpen + string(code) + codeClose
	}
	req.Reject(reason)
}

// decodeRejection splits a rejection into its text and its code. Without a suffix, the code is "".
func decodeRejection(rejection string) (text string, code errcode.Code) {
	rest, closed := strings.CutSuffix(rejection, codeClose)
	text, name, opened := strings.CutLast(rest, codeOpen)
	if !closed || !opened {
		return rejection, ""
	}
	return text, errcode.Code(name)
}

// ErrorCode returns the code that the error had on the other node, or "" if it had none.
func (e *RemoteError) ErrorCode() errcode.Code {
	_, code := decodeRejection(e.Text)
	return code
}
