package rediscmd

import "unkai/internal/core/resp"

// A reply takes resp.ValueSize bytes for each element, and a member can be stored in one byte. A command therefore
// reserves the elements of a long reply before it allocates them, or leaves them in their collection (Listing).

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

// Listing holds the elements of a long reply that the caller encodes one at a time. The zero value is unused.
type Listing struct {
	Len int
	At  func(i int) resp.Value // Valid as long as the key's value
}

// offsetBytes is the memory that a decoded collection takes for each member.
const offsetBytes = 4

// listElems returns n elements, of which some are scores. It returns none if they are in the key's Listing.
func (c *collection) listElems(n, scores int, at func(i int) resp.Value) []resp.Value {
	k := c.key
	if c.isWholeReply && k.listing != nil && n > freeElems {
		// The Listing keeps the collection's offsets in memory. They need no reservation if the caller supplied them.
		if k.decoded != nil || k.Memory == nil || k.Memory.Reserve(offsetBytes*c.Len()) {
			*k.listing = Listing{Len: n, At: at}
		}
		return nil
	}
	if !k.reserveElems(n, scores) {
		return nil
	}
	elems := make([]resp.Value, n)
	for i := range elems {
		elems[i] = at(i)
	}
	return elems
}

// asWholeReply declares that the next elements that c lists are the command's reply, and that nothing inspects them.
func (c *collection) asWholeReply() *collection {
	c.isWholeReply = true
	return c
}
