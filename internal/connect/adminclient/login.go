package adminclient

import (
	"errors"
	"slices"
	"strings"
	"sync"
)

// Login holds a user's credentials. Clients share it by pointer, because it remembers the address
// of its first request.
type Login struct {
	Name, Password string

	firstRequest sync.Once
	address      string // of the first request, which the operator chose
	secure       bool   // that address started with https://
}

// IsSingleNode reports whether l is the login file of a data directory, which only that node accepts.
// No username starts with @.
func (l *Login) IsSingleNode() bool { return strings.HasPrefix(l.Name, "@") }

var errSingleNode = errors.New("login: the login file of a data directory is valid only at its own node: pass that node's address alone, or log in as a user (unkai user add)")

// CheckValidAt returns an InvalidError if l is valid at only one node and the addresses differ.
func (l *Login) CheckValidAt(addresses []string) error {
	if l.IsSingleNode() && slices.ContainsFunc(addresses, func(a string) bool { return a != addresses[0] }) {
		return InvalidError{errSingleNode}
	}
	return nil
}

// checkDestination guards the credentials when a command moves on from the address that the operator
// chose to nodes that it discovered. It returns whether the request must use TLS.
func (l *Login) checkDestination(address string, secure bool) (bool, error) {
	l.firstRequest.Do(func() { l.address, l.secure = address, secure })
	if l.IsSingleNode() && address != l.address {
		return false, errSingleNode
	}
	return secure || l.secure, nil
}
