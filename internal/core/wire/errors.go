package wire

import (
	"errors"
	"strings"
)

// ErrMalformed means that a message is truncated, too long, or has an invalid field.
var ErrMalformed error = Error{Code: "malformed_message", Text: "a message between nodes is not well formed"}

// Error is an error that another node can recognize. Text must not change while a supported release
// matches it or sends it without the code.
type Error struct{ Code, Text string }

func (e Error) Error() string { return e.Text }

// ErrorCode returns the code that package peer sends with a rejection.
func (e Error) ErrorCode() string { return e.Code }

// Is reports whether err is target, on this node or on the node that rejected a call. It falls back
// to the text, because earlier releases send no code.
func Is(err, target error) bool {
	var got, want interface{ ErrorCode() string }
	if errors.As(err, &got) && got.ErrorCode() != "" && errors.As(target, &want) {
		return got.ErrorCode() == want.ErrorCode()
	}
	return err != nil && strings.Contains(err.Error(), target.Error())
}
