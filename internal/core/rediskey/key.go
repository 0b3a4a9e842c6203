// Package rediskey maps Redis databases, keys and types to Unkai's keys and items. A database is a prefix of the stored
// key (key.go, databases.go), and an item's client flags mark its type (type.go). A hash (hash.go) or a [Collection] is
// encoded as one value.
//
// The mapping is a storage format: data directories and backups depend on it.
package rediskey

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strconv"

	"unkai/internal/core/kv"
)

const (
	// Databases is the number of databases, as in Redis's default configuration.
	Databases = 16
	// ReservedPrefix starts the stored keys of every database except 0.
	ReservedPrefix = "@redis:"

	// DigestLen is the length of the end of a shortened key: a SHA-256 digest in base64 without padding.
	DigestLen = 43
)

// Reasons why a key cannot be stored.
var (
	ErrEmpty    = errors.New("empty keys are not supported")
	ErrReserved = errors.New("keys that start with " + ReservedPrefix + " are reserved in database 0")
	ErrTooLong  = errors.New("the key is too long for the gateway's prefix")
	ErrDatabase = errors.New("DB index is out of range")
)

var prefixes = func() (all [Databases]string) {
	for db := 1; db < Databases; db++ {
		all[db] = ReservedPrefix + strconv.Itoa(db) + ":"
	}
	return all
}()

// Prefix returns the prefix of a valid database's stored keys. It is empty for database 0.
func Prefix(db int) string { return prefixes[db] }

// Encode returns the stored key for a key of a database. The result may be key itself.
//
// If prefix and key together exceed kv.MaxKeyLen, a digest of both replaces their end.
func Encode(db int, key []byte) ([]byte, error) { return EncodeUnder("", db, key) }

// EncodeUnder is Encode for a gateway that may prepend outer to every stored key. The result does not include outer.
// outer counts toward the length and the digest, so a client without the gateway can address the same record.
func EncodeUnder(outer string, db int, key []byte) ([]byte, error) {
	switch {
	case db < 0 || db >= Databases:
		return nil, ErrDatabase
	case len(key) == 0:
		return nil, ErrEmpty
	case db != 0:
		prefixed := make([]byte, 0, len(prefixes[db])+len(key))
		key = append(append(prefixed, prefixes[db]...), key...)
	case IsReserved(key):
		return nil, ErrReserved
	}
	if len(outer)+len(key) <= kv.MaxKeyLen {
		return key, nil
	}
	kept := kv.MaxKeyLen - DigestLen - len(outer)
	if kept < len(prefixes[db]) {
		return nil, ErrTooLong
	}
	return appendDigest(key[:kept:kept], append([]byte(outer), key...)), nil
}

// Shorten returns key if it fits into kv.MaxKeyLen. Otherwise a digest replaces its end.
// Package hashtag uses it for the names of groups.
func Shorten(key []byte) []byte {
	if len(key) <= kv.MaxKeyLen {
		return key
	}
	const kept = kv.MaxKeyLen - DigestLen
	return appendDigest(key[:kept:kept], key)
}

// MayBeShortened reports whether a stored key has the form of one whose end a digest has replaced.
func MayBeShortened(stored []byte) bool {
	if len(stored) != kv.MaxKeyLen {
		return false
	}
	_, err := base64.RawURLEncoding.Strict().AppendDecode(nil, stored[len(stored)-DigestLen:])
	return err == nil
}

func appendDigest(dst, text []byte) []byte {
	digest := sha256.Sum256(text)
	return base64.RawURLEncoding.AppendEncode(dst, digest[:])
}

// Decode returns the name of a stored key in a valid database, or false if the key is not in that
// database. A long key keeps its shortened name, which Encode maps to the same stored key.
func Decode(db int, stored []byte) ([]byte, bool) {
	if db == 0 {
		return stored, !IsReserved(stored)
	}
	key, ok := bytes.CutPrefix(stored, []byte(prefixes[db]))
	return key, ok && len(key) > 0
}

// IsReserved reports whether a stored key is hidden from database 0.
func IsReserved(key []byte) bool { return bytes.HasPrefix(key, []byte(ReservedPrefix)) }
