package peer

import (
	"errors"
	"strings"
)

// A refusal carries the code of its error as a suffix, which earlier releases treat as text.
const (
	codeOpen  = " [code="
	codeClose = "]"
)

// refusalText encodes an error for Request.Refuse, with its code if it has one.
func refusalText(err error) string {
	var coded interface{ ErrorCode() string }
	if errors.As(err, &coded) && coded.ErrorCode() != "" {
		return err.Error() + codeOpen + coded.ErrorCode() + codeClose
	}
	return err.Error()
}

// splitRefusal reverses refusalText.
func splitRefusal(refusal string) (text, code string) {
	rest, closed := strings.CutSuffix(refusal, codeClose)
	at := strings.LastIndex(rest, codeOpen)
	if !closed || at < 0 {
		return refusal, ""
	}
	return rest[:at], rest[at+len(codeOpen):]
}

// ErrorCode returns the code that the error had on the other node, or "" if it had none.
func (e *RemoteError) ErrorCode() string {
	_, code := splitRefusal(e.Text)
	return code
}
