package unkai

import "errors"

// ErrQuestion says that nobody can answer what a List asks for, however often it is asked.
var ErrQuestion = errors.New("invalid query")

// MaxOnly is how many ranges a List can be about.
const MaxOnly = 1024

// List asks for keys, in the order of their hashes. Hashes belong to a cluster for good, so a
// list goes on where it was, whatever nodes come and go.
type List struct {
	// First and Last are the hashes between which the keys lie, both included. Last 0: the
	// last of all.
	First, Last uint64
	// Only are the first and the last hashes of ranges between these, in order and without
	// overlaps, up to MaxOnly: the keys lie in one of them. None: anywhere.
	Only [][2]uint64
	// Prefixes are what the keys begin with, one of them; none: all keys.
	Prefixes [][]byte
	// Where are conditions on fields of their JSON values, which all hold, such as user=joe and
	// age>=18. Each field has to have an index.
	Where []string
	// Values asks for the values too, Siblings for all that stand beside each other where the
	// keys are always writable.
	Values, Siblings bool
	// Kept asks for them as they are kept, see Op.
	Kept bool
	// Limit is how many keys a page has at most, and Bytes how many bytes of keys and values;
	// 0: as many as is good. One key always has room.
	Limit, Bytes int
}

// Page is a part of a list. It may be empty though others follow.
type Page struct {
	Keys []Listed
	// Next is the hash with which the next page begins, unless this is the last one.
	Next uint64
	Done bool
}

// Listed is a key with what it holds.
type Listed struct {
	Key  []byte
	Hash uint64
	Item Item // its Value only if it was asked for
	Size int  // of the value, in bytes, also where that is not given
	// Siblings are the items that stand beside Item, if they were asked for.
	Siblings []Item
}

// Count is how many keys there are, about.
type Count struct {
	Keys int64
	// Within is by how much that may be wrong, 19 times in 20; 0: all were counted.
	Within int64
}
