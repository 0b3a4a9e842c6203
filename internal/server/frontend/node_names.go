package frontend

import (
	"cmp"
	"strings"

	"unkai/internal/core/kv"
)

// renamedError is an error with another text.
type renamedError struct {
	error
	text string
}

func (e renamedError) Error() string { return e.text }

func (e renamedError) Unwrap() error { return e.error }

// NameNodes replaces the node IDs in an error with the addresses that 'unkai nodes' shows.
func (s *Server) NameNodes(err error) error {
	if err == nil || s.cfg.NodeAddress == nil {
		return err
	}
	text := err.Error()
	named := ReplaceNodeIDs(text, func(id kv.NodeID) string { return cmp.Or(s.cfg.NodeAddress(id), id.String()) })
	if named == text {
		return err
	}
	return renamedError{err, named}
}

// ReplaceNodeIDs formats each ID that follows the word "node" and has no address after it. It works on
// text, because errors cross the network as text.
func ReplaceNodeIDs(text string, format func(kv.NodeID) string) string {
	const word = "node "
	const idLen = 16 // Hexadecimal digits
	parts := strings.Split(text, word)
	for i, part := range parts {
		if i == 0 || len(part) < idLen || strings.HasPrefix(part[idLen:], " (") {
			continue
		}
		if id, err := kv.ParseNodeID(part[:idLen]); err == nil {
			parts[i] = format(id) + part[idLen:]
		}
	}
	return strings.Join(parts, word)
}
