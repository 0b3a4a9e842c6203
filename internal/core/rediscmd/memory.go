package rediscmd

import "unkai/internal/core/resp"

// A reply takes resp.ValueSize bytes for each element, and a member can be stored in one byte. A command therefore
// reserves the elements of a long reply before it allocates them.

// Memory is the budget for the elements of replies.
type Memory interface {
	// Reserve reports whether the bytes are available. If they are not, the command's reply is invalid, and the caller
	// must discard it and the command's changes.
	Reserve(bytes int) bool
}

const (
	// freeElems is the length up to which a reply needs no reservation.
	freeElems = 128
	// scoreBytes is the memory for the text of a score.
	scoreBytes = 32
)

// reserveElems reports whether a reply may have n elements, of which some are scores.
func (e *Env) reserveElems(n, scores int) bool {
	return n <= freeElems || e.Memory == nil || e.Memory.Reserve(n*resp.ValueSize+scores*scoreBytes)
}
