package peer

import (
	"errors"
	"strings"
)

// A rejection carries the code of its error as a suffix, which earlier releases treat as text.
const (
	codeOpen  = " [code="
	codeClose = "]"
)

// RejectError is like Reject, and also sends the error's code if it has one.
func (req *Request) RejectError(err error) {
	reason := err.Error()
	var coded interface{ ErrorCode() string }
	if errors.As(err, &coded) && coded.ErrorCode() != "" {
		reason += codeOpen + coded.ErrorCode() + codeClose
	}
	req.Reject(reason)
}

func decodeRejection(rejection string) (text, code string) {
	rest, closed := strings.CutSuffix(rejection, codeClose)
	i := strings.LastIndex(rest, codeOpen)
	if !closed || i < 0 {
		return rejection, ""
	}
	return rest[:i], rest[i+len(codeOpen):]
}

// ErrorCode returns the code that the error had on the other node, or "" if it had none.
func (e *RemoteError) ErrorCode() string {
	_, code := decodeRejection(e.Text)
	return code
}
