// Package access defines permissions and checks operations against them.
package access

import (
	"bytes"
	"fmt"
	"strings"

	"unkai"
)

// Right is a set of permissions.
type Right uint8

// The rights.
const (
	Read    Right = 1 << iota // what keys hold
	Write                     // change keys
	Monitor                   // see how the cluster is, but no keys
	Operate                   // change the cluster and its users; Monitor goes with it
)

var rightNames = [...]string{"read", "write", "monitor", "operate"}

// Names are those of the rights.
func (r Right) Names() []string {
	out := []string{}
	for i, name := range rightNames {
		if r&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// String joins the names by commas.
func (r Right) String() string { return strings.Join(r.Names(), ",") }

// ParseRights reads names of rights.
func ParseRights(names []string) (r Right, err error) {
next:
	for _, name := range names {
		for i, known := range rightNames {
			if name == known {
				r |= 1 << i
				continue next
			}
		}
		return 0, fmt.Errorf("unknown permission %q: must be one of %s", name, strings.Join(rightNames[:], ", "))
	}
	return r, nil
}

// MarshalText writes the names.
func (r Right) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads what MarshalText wrote.
func (r *Right) UnmarshalText(text []byte) (err error) {
	*r, err = ParseRights(strings.Split(string(text), ","))
	return err
}

// Grant is a client's permissions. The zero value allows nothing.
type Grant struct {
	Can Right `json:"can"`
	// Prefixes are of the keys that may be read and written; none: all keys.
	Prefixes [][]byte `json:"prefixes,omitempty"`
}

// Everything is the grant of an anonymous client while authentication is optional.
var Everything = Grant{Can: Read | Write | Monitor | Operate}

// Has reports whether all these rights are granted, whatever the keys.
func (g *Grant) Has(r Right) bool {
	can := g.Can
	if can&Operate != 0 {
		can |= Monitor
	}
	return can&r == r
}

// AllKeys reports whether these rights are granted for all keys, also those to come.
func (g *Grant) AllKeys(r Right) bool { return g.Has(r) && len(g.Prefixes) == 0 }

// Key reports whether these rights are granted for a key, or for all that begin with it.
func (g *Grant) Key(r Right, key []byte) bool {
	if !g.Has(r) {
		return false
	}
	for _, prefix := range g.Prefixes {
		if bytes.HasPrefix(key, prefix) {
			return true
		}
	}
	return len(g.Prefixes) == 0
}

// Readable narrows a prefix to the prefixes that may be read. An empty result means all keys, and
// false means none. A nil Grant is unrestricted.
func (g *Grant) Readable(prefix []byte) (prefixes [][]byte, ok bool) {
	if g == nil || g.Key(Read, prefix) {
		if len(prefix) > 0 {
			prefixes = [][]byte{prefix}
		}
		return prefixes, true
	}
	if g.Has(Read) {
		for _, own := range g.Prefixes {
			if bytes.HasPrefix(own, prefix) {
				prefixes = append(prefixes, own)
			}
		}
	}
	return prefixes, len(prefixes) > 0
}

// Op reports whether an operation is granted.
func (g *Grant) Op(op *unkai.Op) bool { return g.Key(Needs(op), op.Key) }

// Needs returns the permissions for an operation: Read if it returns a value, Write if it changes one.
func Needs(op *unkai.Op) Right {
	switch op.Kind {
	case unkai.Get:
		if op.Retouch || op.Vivify || op.Recache != 0 {
			return Read | Write
		}
		return Read
	case unkai.Increment, unkai.Decrement:
		return Read | Write
	}
	return Write
}

// Under translates the grant for a gateway that adds a prefix to every key.
func (g *Grant) Under(prefix string) Grant {
	out := Grant{Can: g.Can}
	if len(g.Prefixes) == 0 {
		return out
	}
	for _, own := range g.Prefixes {
		if bytes.HasPrefix([]byte(prefix), own) {
			return Grant{Can: g.Can}
		}
		if rest, ok := bytes.CutPrefix(own, []byte(prefix)); ok {
			out.Prefixes = append(out.Prefixes, rest)
		}
	}
	if len(out.Prefixes) == 0 {
		out.Can &^= Read | Write
	}
	return out
}
