// Package access defines permissions and checks operations against them.
package access

import (
	"bytes"
	"fmt"
	"strings"

	"unkai"
)

// Permission is a set of permissions.
type Permission uint8

// The rights.
const (
	Read    Permission = 1 << iota // what keys hold
	Write                          // change keys
	Monitor                        // see how the cluster is, but no keys
	Operate                        // change the cluster and its users; Monitor goes with it
)

var rightNames = [...]string{"read", "write", "monitor", "operate"}

// Names are those of the rights.
func (r Permission) Names() []string {
	out := []string{}
	for i, name := range rightNames {
		if r&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// String joins the names by commas.
func (r Permission) String() string { return strings.Join(r.Names(), ",") }

// ParsePermissions reads names of rights.
func ParsePermissions(names []string) (r Permission, err error) {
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
func (r Permission) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads what MarshalText wrote.
func (r *Permission) UnmarshalText(text []byte) (err error) {
	*r, err = ParsePermissions(strings.Split(string(text), ","))
	return err
}

// Grant is a client's permissions. The zero value allows nothing.
type Grant struct {
	Permissions Permission `json:"can"`
	// Prefixes are of the keys that may be read and written; none: all keys.
	Prefixes [][]byte `json:"prefixes,omitempty"`
}

// FullAccess is the grant of an anonymous client while authentication is optional.
var FullAccess = Grant{Permissions: Read | Write | Monitor | Operate}

// Has reports whether all these rights are granted, whatever the keys.
func (g *Grant) Has(r Permission) bool {
	can := g.Permissions
	if can&Operate != 0 {
		can |= Monitor
	}
	return can&r == r
}

// AllowsAllKeys reports whether these rights are granted for all keys, also those to come.
func (g *Grant) AllowsAllKeys(r Permission) bool { return g.Has(r) && len(g.Prefixes) == 0 }

// AllowsKey reports whether these rights are granted for a key, or for all that begin with it.
func (g *Grant) AllowsKey(r Permission, key []byte) bool {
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

// ReadablePrefixes narrows a prefix to the prefixes that may be read. An empty result means all keys, and
// false means none. A nil Grant is unrestricted.
func (g *Grant) ReadablePrefixes(prefix []byte) (prefixes [][]byte, ok bool) {
	if g == nil || g.AllowsKey(Read, prefix) {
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

// AllowsOp reports whether an operation is granted.
func (g *Grant) AllowsOp(op *unkai.Op) bool { return g.AllowsKey(RequiredPermissions(op), op.Key) }

// RequiredPermissions returns the permissions for an operation: Read if it returns a value, Write if it changes one.
func RequiredPermissions(op *unkai.Op) Permission {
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

// StripPrefix translates the grant for a gateway that adds a prefix to every key.
func (g *Grant) StripPrefix(prefix string) Grant {
	out := Grant{Permissions: g.Permissions}
	if len(g.Prefixes) == 0 {
		return out
	}
	for _, own := range g.Prefixes {
		if bytes.HasPrefix([]byte(prefix), own) {
			return Grant{Permissions: g.Permissions}
		}
		if rest, ok := bytes.CutPrefix(own, []byte(prefix)); ok {
			out.Prefixes = append(out.Prefixes, rest)
		}
	}
	if len(out.Prefixes) == 0 {
		out.Permissions &^= Read | Write
	}
	return out
}
