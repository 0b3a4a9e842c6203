package kv

import "errors"

// ErrQuestion reports that a List is invalid. Retrying the same List cannot succeed.
var ErrQuestion = errors.New("invalid query")

// MaxOnly is the maximum number of hash ranges in List.Only.
const MaxOnly = 1024

// List is a request for one page of keys, in hash order. A key's hash is fixed for the life of a
// cluster, so a listing can resume at a hash even after nodes join or leave.
type List struct {
	// First and Last are the inclusive bounds of the hashes to list. A Last of 0 means no upper
	// bound.
	First, Last uint64
	// Only restricts the listing to these inclusive hash ranges, unless it is empty. The ranges
	// must be sorted, disjoint and between First and Last. There can be at most MaxOnly.
	Only [][2]uint64
	// Prefixes restricts the listing to keys with one of these prefixes, unless it is empty.
	Prefixes [][]byte
	// Except, unless it is empty, lets the listing omit the keys with this prefix.
	// A gateway does not add its prefix to it.
	Except []byte
	// Brief ends a page after a fraction of a second, for clients with short timeouts.
	Brief bool
	// Where lists conditions on fields of JSON values, such as user=joe and age>=18. A key must
	// satisfy all of them. Each field must have a secondary index.
	Where []string
	// Values requests each key's value. Siblings also requests the conflicting versions of
	// always-writable keys.
	Values, Siblings bool
	// KeysOnly lets Listed.Size be 0, so that replicas need not read values. Values overrides it.
	KeysOnly bool
	// AllReplicas makes the listing fail unless every replica responds. It then returns, without an
	// item, each always-writable key that may exist on any replica. Where must be empty.
	AllReplicas bool
	// Kept requests raw values, including their index terms. See Op.Kept.
	Kept bool
	// Limit is the maximum number of keys in a page, and Bytes is the maximum total size of its
	// keys and values. Zero selects a default. The first key is returned even if it exceeds Bytes.
	// The keys with one hash, such as those of a hash tag, stay on one page even if they exceed both.
	Limit, Bytes int
}

// Page is the response to a List. A page can be empty even though more pages follow.
type Page struct {
	Keys []Listed
	// Next is the hash at which the next page starts. It is unused if Done marks this as the last
	// page.
	Next uint64
	Done bool
	// HasUnindexed means that a query with conditions may have missed keys, because some values with its prefix are
	// not JSON and have no index terms.
	HasUnindexed bool
}

// UnindexedWarning explains Page.HasUnindexed to a user.
const UnindexedWarning = "the query may have missed keys, because some values with its prefix could not be indexed; " +
	"store them as uncompressed JSON or with index terms, or query a prefix that excludes them"

// Listed is one key of a Page, with its item.
type Listed struct {
	Key  []byte
	Hash uint64
	Item Item // Item.Value is set only if List.Values was set
	Size int  // Value size in bytes, even if the value is omitted
	// Siblings are the versions that conflict with Item, if List.Siblings was set.
	Siblings []Item
}

// Count is an exact or estimated number of keys.
type Count struct {
	Keys int64
	// Within is the margin of error of Keys at 95% confidence, or 0 if Keys is exact.
	Within int64
}
