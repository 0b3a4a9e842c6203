package redis

import "bytes"

// library is a client library that needs a special treatment.
type library uint8

const (
	otherLibrary library = iota
	lettuce
)

// setLibrary records a name from CLIENT SETINFO. A framework may append its own name.
func (c *Handshake) setLibrary(name []byte) {
	if bytes.HasPrefix(name, []byte("Lettuce")) {
		c.library = lettuce
		c.ResendsUnanswered = true
	}
}
