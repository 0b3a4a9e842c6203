// Package hashtag defines how a namespace with the setting HashTags stores its keys. All keys with the
// same tag share one record, so that one round changes them atomically. docs/decisions/namespaces.md#hash-tags gives
// the reasons.
//
// # Terms
//
//   - The tag of a key is the part that Redis Cluster hashes (Tag).
//   - The scope of a key is the prefix of its namespace or of its Redis database, whichever is longer.
//   - A group is the keys with the same scope and tag, which share one record ([Group]). They are its members.
//   - The name of a group is the key of its record (GroupName).
//
// Names and values are a storage format. topology.NamespaceTable.GroupOf and topology.View.DecodeGroup
// apply them to a cluster's namespaces.
package hashtag

import (
	"bytes"

	"unkai/internal/core/rediskey"
)

// separator follows the scope in a group's name. The prefixes of namespaces and permissions cannot contain
// a space. A prefix that matches a name therefore lies within its scope.
const separator = " {"

// MaxPrefixLen is the maximum length of the prefix of a namespace with hash tags. It keeps the scope and the
// separator in the part of a long name that rediskey.Shorten retains.
const MaxPrefixLen = 200

// Tag returns the text between the first "{" of a key and the next "}". If the key has no such text, or if
// the text is empty, the key is its own tag.
func Tag(key []byte) []byte {
	_, rest, _ := bytes.Cut(key, []byte("{"))
	tag, _, isClosed := bytes.Cut(rest, []byte("}"))
	if !isClosed || len(tag) == 0 {
		return key
	}
	return tag
}

// Scope returns the scope of a key whose namespace has a prefix of prefixLen bytes.
func Scope(key []byte, prefixLen int) []byte {
	end := max(prefixLen, rediskey.PrefixLen(key))
	return key[:end:end]
}

// NamePrefix returns the prefix of the names of all groups in a scope.
func NamePrefix(scope []byte) []byte { return append(bytes.Clone(scope), separator...) }

// GroupName returns the name of the group of a key whose namespace has a prefix of prefixLen bytes.
//
// The name is the scope, a space, and the tag in braces. The tag omits a leading namespace prefix, because a gateway
// may prepend that prefix to every key. With the prefix "app:", a client's keys "name" and "{name}:value" are stored as
// "app:name" and "app:{name}:value". Their tags, "app:name" and "name", differ, but both keys must belong to the group
// "app: {name}".
func GroupName(key []byte, prefixLen int) []byte {
	scope := Scope(key, prefixLen)
	databaseLen := rediskey.PrefixLen(key)
	tag := bytes.TrimPrefix(Tag(key[databaseLen:]), scope[databaseLen:])

	name := make([]byte, 0, len(scope)+len(separator)+len(tag)+len("}"))
	name = append(name, scope...)
	name = append(name, separator...)
	name = append(name, tag...)
	name = append(name, '}')
	return rediskey.Shorten(name)
}

// IsGroupName reports whether a record's key has the form of a group's name, in a namespace with a prefix
// of prefixLen bytes.
func IsGroupName(key []byte, prefixLen int) bool {
	return bytes.HasPrefix(key[len(Scope(key, prefixLen)):], []byte(separator))
}

// CutScope returns the scope of a group's name, or false if a record's key cannot be such a name. It serves
// readers that may lack the topology.
func CutScope(name []byte) (scope []byte, ok bool) {
	scope, _, ok = bytes.Cut(name, []byte(separator))
	return scope, ok
}
