package redis

import (
	"bytes"

	"unkai/internal/core/rediscmd"
)

// library is a client library that needs a special treatment. Lettuce and StackExchange.Redis both act on
// the role that a server reports (replication.go, multiplexer.go).
type library uint8

const (
	otherLibrary library = iota
	lettuce
	stackExchange
)

// setLibrary records a name from CLIENT SETINFO. A framework may append its own name.
func (c *Handshake) setLibrary(name []byte) {
	switch {
	case bytes.HasPrefix(name, []byte("Lettuce")):
		c.library = lettuce
	case bytes.HasPrefix(name, []byte("SE.Redis")):
		c.library = stackExchange
	default:
		return
	}
	c.ResendsUnanswered = true
}

// isStackExchangeFeatureTest reports whether StackExchange.Redis sends a request when it connects, and ignores the
// error.
func isStackExchangeFeatureTest(request [][]byte) bool {
	if len(request) != 2 {
		return false
	}
	switch rediscmd.Keyword(request[0]) {
	case "sentinel":
		return rediscmd.Keyword(request[1]) == "masters"
	case "subscribe", "unsubscribe":
		return bytes.HasSuffix(request[1], []byte("__Booksleeve_MasterChanged"))
	}
	return false
}
