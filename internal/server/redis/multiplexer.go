package redis

import (
	"errors"
	"time"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// StackExchange.Redis never writes to a replica. An application that connects directly must therefore see a master
// on every node, while one that uses Sentinel must see only one. The library's handshake tells them apart. It is
// one pipeline, in which INFO precedes these requests:
//
//   - A GET of the tie-breaker key, which the library omits under Sentinel. A direct application can turn it off.
//   - An ECHO of the ID that all connections of the multiplexer share, or a PING if ECHO is turned off.

// handshakeTimeout is how long INFO waits for the rest of the handshake.
// After a partial handshake, the connection reports a replica and closes, so that the library tries again.
const handshakeTimeout = time.Second

// fixedRole is the role that a connection reports for the rest of its life.
type fixedRole uint8

const (
	notFixed fixedRole = iota
	fixedMaster
	fixedReplica
)

// handshakeTail describes the requests that follow a multiplexer's INFO.
type handshakeTail struct {
	requests      int
	isComplete    bool
	hasTieBreaker bool
	id            []byte // Nil without ECHO
}

func scanHandshake(input []byte) (tail handshakeTail) {
	parser := resp.Parser{Limits: loginLimits}
	for !tail.isComplete {
		args, n, err := parser.Parse(input, nil)
		if err != nil {
			tail.isComplete = !errors.Is(err, resp.ErrIncomplete)
			break
		}
		input = input[n:]
		if len(args) == 0 {
			continue
		}
		tail.requests++
		switch rediscmd.Keyword(args[0]) {
		case "get":
			tail.hasTieBreaker = true
			tail.isComplete = true
		case "echo":
			tail.id = args[len(args)-1]
			tail.isComplete = true
		case "ping", "time":
			tail.isComplete = true
		}
	}
	return tail
}

// fixRoleOfMultiplexer runs before the reply to INFO. It has an effect only in the handshake of a multiplexer.
func (c *conn) fixRoleOfMultiplexer() {
	if c.s.Roles == nil || c.library != stackExchange || c.fixedRole != notFixed {
		return
	}
	deadline := time.Now().Add(handshakeTimeout)
	tail := scanHandshake(c.Input())
	for !tail.isComplete && c.AwaitInput(deadline) {
		tail = scanHandshake(c.Input())
	}
	if tail.id == nil { // Without ECHO, all connections from one host count as one multiplexer
		tail.id = []byte(c.Host())
	}
	switch {
	case !tail.isComplete && tail.requests == 0: // Another client has sent one of the library's feature tests
		c.library = otherLibrary
	case !tail.isComplete: // The library repeats the handshake on a new connection
		c.fixedRole = fixedReplica
		c.StartDrain()
	case tail.hasTieBreaker:
		c.fixedRole = fixedMaster
	case c.s.Roles.AssignRole(c.Conn, tail.id): // May wait for other nodes; true means replica
		c.fixedRole = fixedReplica
	default:
		c.fixedRole = fixedMaster
	}
}
