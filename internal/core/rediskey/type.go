package rediskey

// The client flags that mark a Redis type. An item with any other flags is a string.
const (
	HashFlags      uint32 = 0x52485331 // "RHS1"
	ListFlags      uint32 = 0x524c5331 // "RLS1"
	SetFlags       uint32 = 0x52535331 // "RSS1"
	SortedSetFlags uint32 = 0x525a5331 // "RZS1"
)

// IsCollection reports whether flags mark a list, a set or a sorted set. It excludes a hash, although the type
// Collection can decode one too.
func IsCollection(flags uint32) bool {
	return flags == ListFlags || flags == SetFlags || flags == SortedSetFlags
}

// IsString reports whether flags mark no other type.
func IsString(flags uint32) bool { return flags != HashFlags && !IsCollection(flags) }

// TypeName returns the Redis type of an item with the given flags.
func TypeName(flags uint32) string {
	switch flags {
	case HashFlags:
		return "hash"
	case ListFlags:
		return "list"
	case SetFlags:
		return "set"
	case SortedSetFlags:
		return "zset"
	}
	return "string"
}
