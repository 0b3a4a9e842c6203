package backup

import (
	"slices"
	"strings"
)

// Settings is everything in a backup other than keys. It is the cluster's configuration, which a restore
// recreates. The backup's manifest stores it as JSON.
type Settings struct {
	// N, R and W are the replication factor and the quorums of keys outside of namespaces.
	N int `json:"n"`
	R int `json:"r"`
	W int `json:"w"`
	// Throttle limits jobs, in bytes per second. AutoReplace is in seconds. Both are 0 when off.
	Throttle    int64   `json:"throttle"`
	AutoReplace float64 `json:"auto_replace_seconds"`

	Namespaces   []Namespace `json:"namespaces,omitempty"` // sorted by prefix
	Indexes      []Index     `json:"indexes,omitempty"`
	Users        []User      `json:"users,omitempty"`
	AuthRequired bool        `json:"auth_required"`

	// Epoch is that of the topology when the settings were read, or 0 if 0.9.0 or earlier read them.
	Epoch uint32 `json:"epoch,omitempty"`
	// Flushes has the epoch of the last flush by prefix. The longest prefix of a key applies. Only the update that has
	// read it needs it, so it is not saved. Nodes of 0.9.0 report none.
	Flushes map[string]uint32 `json:"-"`
	// MayBeOutdated reports that no majority of the managers has confirmed these settings.
	MayBeOutdated bool `json:"may_be_outdated,omitempty"`
	// ManifestLost reports that the manifest was unreadable. Only AuthRequired is known then.
	ManifestLost bool `json:"lost,omitempty"`
}

// Namespace is the configuration of a key prefix. The empty prefix covers all other keys.
type Namespace struct {
	Prefix         string `json:"prefix"`
	R              int    `json:"r"`
	W              int    `json:"w"`
	AlwaysWritable bool   `json:"always_writable"`
	Siblings       bool   `json:"siblings"` // A plain get returns all conflicting versions
	// ClusterQuorum means that R and W followed the cluster's.
	ClusterQuorum bool `json:"cluster_quorum,omitempty"`
	NamespaceSettings
}

// NamespaceSettings are the limits and routing options of a namespace. Zero values mean not set.
type NamespaceSettings struct {
	MaxTTLSeconds int64  `json:"max_ttl_seconds,omitempty"`
	MaxBytes      int64  `json:"max_bytes,omitempty"`
	Evict         bool   `json:"evict,omitempty"`     // The namespace is a cache
	Home          string `json:"home,omitempty"`      // The zone whose replicas coordinate the keys
	Local         bool   `json:"local,omitempty"`     // Requests are served in the client's zone
	HashTags      bool   `json:"hash_tags,omitempty"` // Keys with the same hash tag share a record
}

// Index is a secondary index.
type Index struct {
	Prefix string `json:"prefix"`
	Field  string `json:"field"`
}

// User is a user with its permissions.
type User struct {
	Name        string   `json:"name"`
	Permissions []string `json:"can"`
	Prefixes    []string `json:"prefixes,omitempty"`
	// HasPassword is false for a user that authenticates with a client certificate.
	HasPassword  bool   `json:"password"`
	PasswordHash string `json:"password_hash,omitempty"`
}

// LacksHash reports whether the user has a password whose hash the cluster did not export.
func (u *User) LacksHash() bool { return u.HasPassword && u.PasswordHash == "" }

// UsersWithoutHash returns the names of the users that cannot be recreated.
func (s *Settings) UsersWithoutHash() (names []string) {
	for i := range s.Users {
		if s.Users[i].LacksHash() {
			names = append(names, s.Users[i].Name)
		}
	}
	return names
}

// IsWhole reports whether the settings are current, and have all password hashes. It is true for nil.
func (s *Settings) IsWhole() bool {
	return s == nil || (!s.MayBeOutdated && len(s.UsersWithoutHash()) == 0)
}

// confirmedEpoch returns Epoch if no later one was committed before the settings were read, and otherwise 0.
func (s *Settings) confirmedEpoch() uint32 {
	if s == nil || s.MayBeOutdated {
		return 0
	}
	return s.Epoch
}

func (s *Settings) flushes() map[string]uint32 {
	if s == nil {
		return nil
	}
	return s.Flushes
}

func (s *Settings) authRequired() bool { return s != nil && s.AuthRequired }

// HasSameLayout reports whether each key has the same hash under both settings. Either may be nil. The hash of a key
// changes if its namespace gains or loses hash tags.
func (s *Settings) HasSameLayout(other *Settings) bool {
	return slices.Equal(s.describeLayout(), other.describeLayout())
}

// layoutEntry is a namespace that affects the hashes of its keys.
type layoutEntry struct {
	prefix   string
	hashTags bool
}

// describeLayout returns the namespaces with hash tags, and those within them.
func (s *Settings) describeLayout() (layout []layoutEntry) {
	if s == nil {
		return nil
	}
	for _, ns := range s.Namespaces {
		encloses := func(outer layoutEntry) bool { return strings.HasPrefix(ns.Prefix, outer.prefix) }
		if ns.HashTags || slices.ContainsFunc(layout, encloses) {
			layout = append(layout, layoutEntry{ns.Prefix, ns.HashTags})
		}
	}
	return layout
}
