// Package access defines permissions and checks operations against them. A [Grant] holds those of one client.
package access

import (
	"bytes"
	"fmt"
	"strings"

	"unkai/internal/core/kv"
)

// Permission is a set of permissions.
type Permission uint8

// The individual permissions.
const (
	Read    Permission = 1 << iota // read values
	Write                          // change keys
	Monitor                        // view the cluster's state, but not keys
	Operate                        // change the cluster and its users; implies Monitor and Backup
	Backup                         // take backups, which hold all keys and password hashes
)

var permissionNames = [...]string{"read", "write", "monitor", "operate", "backup"}

// Names returns the names of the permissions in the set.
func (perm Permission) Names() []string {
	out := []string{}
	for i, name := range permissionNames {
		if perm&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// String returns the names separated by commas.
func (perm Permission) String() string { return strings.Join(perm.Names(), ",") }

// ParsePermissions parses a list of permission names.
func ParsePermissions(names []string) (perm Permission, err error) {
next:
	for _, name := range names {
		for i, known := range permissionNames {
			if name == known {
				perm |= 1 << i
				continue next
			}
		}
		return 0, fmt.Errorf("unknown permission %q: must be one of %s", name, strings.Join(permissionNames[:], ", "))
	}
	return perm, nil
}

// MarshalText implements encoding.TextMarshaler.
func (perm Permission) MarshalText() ([]byte, error) { return []byte(perm.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It rejects the empty set. Only the grants of users
// are encoded, and a user has at least one permission.
func (perm *Permission) UnmarshalText(text []byte) (err error) {
	*perm, err = ParsePermissions(strings.Split(string(text), ","))
	return err
}

// Grant is a client's permissions. The zero value allows nothing.
type Grant struct {
	Permissions Permission `json:"can"`
	// Prefixes restricts reads and writes to keys with these prefixes. Empty means all keys.
	Prefixes [][]byte `json:"prefixes,omitempty"`
}

// FullAccess is the grant of an anonymous client while authentication is optional.
var FullAccess = Grant{Permissions: Read | Write | Monitor | Operate}

// Has reports whether g includes all of perm, ignoring prefixes.
func (g *Grant) Has(perm Permission) bool {
	granted := g.Permissions
	if granted&Operate != 0 {
		granted |= Monitor | Backup
	}
	return granted&perm == perm
}

// HasAny reports whether g includes at least one permission of perm, ignoring prefixes.
func (g *Grant) HasAny(perm Permission) bool {
	for i := range permissionNames {
		single := Permission(1 << i)
		if perm&single != 0 && g.Has(single) {
			return true
		}
	}
	return false
}

// AllowsAllKeys reports whether g grants perm for every possible key.
func (g *Grant) AllowsAllKeys(perm Permission) bool { return g.Has(perm) && len(g.Prefixes) == 0 }

// AllowsKey reports whether g grants perm for key, and so for every key with that prefix.
func (g *Grant) AllowsKey(perm Permission, key []byte) bool {
	if !g.Has(perm) {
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
// false means none. A nil Grant is unrestricted, which is how the servers represent a client without
// restrictions. They check for nil before they call the other methods.
func (g *Grant) ReadablePrefixes(prefix []byte) (prefixes [][]byte, ok bool) {
	if g == nil || g.AllowsKey(Read, prefix) {
		if len(prefix) > 0 {
			prefixes = [][]byte{prefix}
		}
		return prefixes, true
	}
	if g.Has(Read) {
		for _, allowed := range g.Prefixes {
			if bytes.HasPrefix(allowed, prefix) {
				prefixes = append(prefixes, allowed)
			}
		}
	}
	return prefixes, len(prefixes) > 0
}

// AllowsOp reports whether g permits op.
func (g *Grant) AllowsOp(op *kv.Op) bool { return g.AllowsKey(RequiredPermissions(op), op.Key) }

// RequiredPermissions returns the permissions for an operation: Read if it returns a value, Write if it changes one.
func RequiredPermissions(op *kv.Op) Permission {
	switch op.Kind {
	case kv.Get:
		// Such a get sets the expiration time, creates a missing item, or marks the item as being recached.
		if op.Retouch || op.Vivify || op.Recache != 0 {
			return Read | Write
		}
		return Read
	case kv.Increment, kv.Decrement:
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
	for _, allowed := range g.Prefixes {
		if bytes.HasPrefix([]byte(prefix), allowed) {
			return Grant{Permissions: g.Permissions}
		}
		if rest, ok := bytes.CutPrefix(allowed, []byte(prefix)); ok {
			out.Prefixes = append(out.Prefixes, rest)
		}
	}
	if len(out.Prefixes) == 0 {
		out.Permissions &^= Read | Write
	}
	return out
}
