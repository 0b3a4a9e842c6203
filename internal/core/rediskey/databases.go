package rediskey

import (
	"bytes"
	"math/bits"
	"strings"
)

// All Redis databases share Unkai's key space. A stored key of database N starts with "@redis:N:", and one
// of database 0 has no prefix (key.go). This file finds the databases to which stored keys belong.
// Encode rejects a key of database 0 that starts with ReservedPrefix.

// DatabaseSet has one bit for each database.
type DatabaseSet uint16

// Frequent sets.
const (
	DefaultDatabase DatabaseSet = 1
	AllDatabases    DatabaseSet = 1<<Databases - 1
)

// DatabaseOf returns the database of a stored key. A key of no other database counts for database 0.
func DatabaseOf(key []byte) DatabaseSet {
	if len(key) == 0 || key[0] != ReservedPrefix[0] {
		return DefaultDatabase
	}
	for db := 1; db < Databases; db++ {
		if bytes.HasPrefix(key, []byte(prefixes[db])) {
			return 1 << db
		}
	}
	return DefaultDatabase
}

// PrefixLen returns the length of the database's prefix in a stored key. It is 0 for database 0.
func PrefixLen(key []byte) int { return len(prefixes[bits.TrailingZeros16(uint16(DatabaseOf(key)))]) }

// DatabasesUnder returns the databases of all stored keys that can start with prefix.
func DatabasesUnder(prefix []byte) DatabaseSet {
	set := DatabaseOf(prefix)
	for db := 1; db < Databases; db++ {
		if strings.HasPrefix(prefixes[db], string(prefix)) {
			set |= 1 << db
		}
	}
	return set
}
