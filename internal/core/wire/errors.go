package wire

import (
	"errors"
	"strings"
)

// ErrMalformed means that a message is truncated, too long, or has an invalid field.
var ErrMalformed error = malformedError{}

type malformedError struct{}

// Error returns a text that must not change: releases up to 24ab650 match it in error responses.
func (malformedError) Error() string { return "a message between nodes is not well formed" }

// ErrorCode returns the code that package peer sends with an error response.
func (malformedError) ErrorCode() string { return "malformed_message" }

// IsMalformed reports whether err is ErrMalformed, on this node or on the node that rejected a
// call. It falls back to the text, because earlier releases send no code.
func IsMalformed(err error) bool {
	var coded interface{ ErrorCode() string }
	if errors.As(err, &coded) && coded.ErrorCode() != "" {
		return coded.ErrorCode() == malformedError{}.ErrorCode()
	}
	return err != nil && strings.Contains(err.Error(), ErrMalformed.Error())
}
