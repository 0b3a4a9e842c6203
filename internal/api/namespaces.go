package api

import (
	"strings"

	"unkai/internal/base/humanize"
)

// NamespaceList is the JSON of /v1/namespaces.
type NamespaceList struct {
	N int `json:"n"` // Replication factor
	// Namespaces is sorted by prefix. The first entry has an empty prefix and covers all other
	// keys.
	Namespaces []Namespace `json:"namespaces"`
	// CountAgeSeconds is the age of the oldest key count. It is nil if some keys have not been
	// counted yet or there are no namespaces. Unresponsive lists the nodes that reported no counts.
	CountAgeSeconds *float64 `json:"counted_seconds"`
	Unresponsive    []string `json:"silent"`
	// Flushes has the last flush of each prefix that was flushed, or that the flush of a shorter prefix left out.
	// The longest prefix of a key applies.
	// It is empty unless the client has the backup permission.
	Flushes []Flush `json:"flushes,omitempty"`
}

// Flush is the last flush that has covered the keys with a prefix. Epoch is 0 if none has.
type Flush struct {
	Prefix []byte `json:"prefix"`
	Epoch  uint32 `json:"epoch"`
}

// Namespace describes the keys for which Prefix is the longest matching namespace prefix. Its Mode is strong if R+W
// > N and W > N/2, and always writable otherwise.
type Namespace struct {
	Prefix string `json:"prefix"`
	R      int    `json:"r"`
	W      int    `json:"w"`
	Mode   string `json:"regime"` // "strong" or "always writable"
	// ClusterQuorum is true if R and W follow the cluster's when the replication factor changes.
	ClusterQuorum bool `json:"cluster_quorum,omitempty"`
	NamespaceSettings
	// Siblings makes a plain get return all conflicting values.
	Siblings bool `json:"siblings"`
	// ModeChanging is true during a change of consistency mode. The keys cannot be changed until it
	// ends.
	ModeChanging bool `json:"changing,omitempty"`
	// ToleratedFailures is how many more arbitrary nodes can fail before some of the keys become
	// unavailable. It is negative if some are already unavailable.
	ToleratedFailures int `json:"survives"`

	// In a node's Status these count only that node's share. The shares add up to the cluster
	// total.
	Keys             int64 `json:"keys"`
	Bytes            int64 `json:"bytes"`
	KeysWithSiblings int64 `json:"keys_with_siblings"`
	Operations       int64 `json:"operations"` // Since the nodes started
	Conflicts        int64 `json:"conflicts"`  // Reads that found siblings
	Evictions        int64 `json:"evictions"`
}

// NamespaceSettings are the limits and routing options of a namespace. Zero values mean not set.
type NamespaceSettings struct {
	MaxTTLSeconds int64  `json:"max_ttl_seconds,omitempty"`
	MaxBytes      int64  `json:"max_bytes,omitempty"` // Of keys and values, counting each key once
	Evict         bool   `json:"evict,omitempty"`     // The namespace is a cache
	Home          string `json:"home,omitempty"`      // Zone of the coordinators
	Local         bool   `json:"local,omitempty"`     // Requests are served in the client's zone
	HashTags      bool   `json:"hash_tags,omitempty"` // The keys of a hash tag share a record
}

// NamespaceRequest is the JSON that sets or removes a namespace.
type NamespaceRequest struct {
	Action string `json:"do"` // set, remove
	Prefix string `json:"prefix"`
	// The set action changes only the fields that are present. A zero value clears a setting, except
	// for R and W. A new namespace takes missing quorums from the one that covered its keys.
	R             int     `json:"r,omitempty"`
	W             int     `json:"w,omitempty"`
	Siblings      *bool   `json:"siblings,omitempty"`
	MaxTTLSeconds *int64  `json:"max_ttl_seconds,omitempty"`
	MaxBytes      *int64  `json:"max_bytes,omitempty"`
	Evict         *bool   `json:"evict,omitempty"`
	Home          *string `json:"home,omitempty"`
	Local         *bool   `json:"local,omitempty"`
	HashTags      *bool   `json:"hash_tags,omitempty"`
	// AllowEviction confirms a remove action that moves the keys into a cache namespace.
	AllowEviction bool `json:"allow_eviction,omitempty"`
}

// HasSettings reports whether r names any field of NamespaceSettings.
func (r *NamespaceRequest) HasSettings() bool {
	hasLimits := r.MaxTTLSeconds != nil || r.MaxBytes != nil || r.Evict != nil
	hasPlacement := r.Home != nil || r.Local != nil || r.HashTags != nil
	return hasLimits || hasPlacement
}

// FormatNamespaceFlags returns the flags that produce s.
func FormatNamespaceFlags(s NamespaceSettings) string {
	var flags []string
	if s.MaxTTLSeconds != 0 {
		flags = append(flags, "--max-ttl="+humanize.ExactSeconds(s.MaxTTLSeconds))
	}
	if s.MaxBytes != 0 {
		flags = append(flags, "--max-bytes="+humanize.ExactBytes(s.MaxBytes))
	}
	if s.Evict {
		flags = append(flags, "--evict")
	}
	if s.Home != "" {
		flags = append(flags, "--home="+humanize.Printable(s.Home))
	}
	if s.Local {
		flags = append(flags, "--local")
	}
	if s.HashTags {
		flags = append(flags, "--hash-tags")
	}
	return strings.Join(flags, " ")
}
