// Package setting provides the errors for invalid settings. A setting's name is that of its flag.
package setting

import (
	"fmt"
	"net"
)

// Error reports an invalid setting, or an invalid combination of settings.
type Error struct {
	Names []string
	Err   error // Has the whole message
}

func (e *Error) Error() string { return e.Err.Error() }

func (e *Error) Unwrap() error { return e.Err }

// Errorf returns an Error whose message starts with the setting's name.
func Errorf(name, format string, args ...any) error {
	return &Error{Names: []string{name}, Err: fmt.Errorf("%s: %w", name, fmt.Errorf(format, args...))}
}

// Find returns each Error that err wraps or joins.
func Find(err error) (found []*Error) {
	switch e := err.(type) { //nolint:errorlint // errors.As finds only the first
	case *Error:
		return []*Error{e}
	case interface{ Unwrap() error }:
		return Find(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			found = append(found, Find(part)...)
		}
	}
	return found
}

// Errors collects the errors of a validation, for errors.Join.
type Errors []error

// AddIf adds the result of Errorf if the setting is invalid.
func (e *Errors) AddIf(invalid bool, name, format string, args ...any) {
	if invalid {
		*e = append(*e, Errorf(name, format, args...))
	}
}

// AddIfNoHostPort adds an error unless address is HOST:PORT. The message shows the example.
func (e *Errors) AddIfNoHostPort(name, address, example string) {
	_, _, err := net.SplitHostPort(address)
	e.AddIf(err != nil, name, "%q is not HOST:PORT, as in %s", address, example)
}
