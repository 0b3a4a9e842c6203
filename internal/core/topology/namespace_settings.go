package topology

import (
	"fmt"
	"slices"
)

// NamespaceSettings are the limits and routing options of a namespace. The zero value of each field
// means that it is not set. A namespace never inherits them from a shorter prefix, except that the
// home of the default namespace applies to the whole cluster.
type NamespaceSettings struct {
	// MaxTTL caps the TTL that a write can give a key, in milliseconds.
	MaxTTL int64 `json:"max_ttl,omitempty"`
	// MaxBytes limits the total size of the keys and values, counting each key once.
	MaxBytes int64 `json:"max_bytes,omitempty"`
	// Evict makes the namespace a cache, whose keys are deleted when it or a store is full.
	Evict bool `json:"evict,omitempty"`
	// Home is the zone that coordinates the keys. Use HomeZone to read it. The zone may
	// have lost its nodes since it was set.
	Home string `json:"home,omitempty"`
	// Local serves requests from the client's zone. Only always-writable namespaces can have it.
	Local bool `json:"local,omitempty"`
	// HashTags stores all keys with the same hash tag in one record (hash_tags.go). Only strong namespaces
	// can have it. Like the consistency mode, it changes only through a ModeChange.
	HashTags bool `json:"hash_tags,omitempty"`
}

// NamespaceUpdate lists the changes to a namespace. Zero quorums and nil pointers leave a setting
// unchanged. A pointer to a zero value clears it.
type NamespaceUpdate struct {
	R, W int
	// Siblings is ignored if the update starts a ModeChange. Set it again after the commit.
	Siblings         *bool
	MaxTTL, MaxBytes *int64
	Evict, Local     *bool
	Home             *string
	HashTags         *bool
}

const (
	// MinMaxTTL is the lowest NamespaceSettings.MaxTTL: one second.
	MinMaxTTL = 1000
	// MaxMaxTTL is the highest NamespaceSettings.MaxTTL: ten years.
	MaxMaxTTL = 3650 * 24 * 3600 * 1000
)

// HomeZone returns the zone that coordinates the keys of ns, or "" if there is none. A nil ns stands
// for keys without a namespace.
func (t *NamespaceTable) HomeZone(ns *Namespace) string {
	if ns != nil && ns.Home != "" {
		return ns.Home
	}
	if def := t.DefaultNamespace(); def != nil {
		return def.Home
	}
	return ""
}

// IsEvictable reports whether key belongs to a cache namespace. The topology must be sealed.
func (t *NamespaceTable) IsEvictable(key []byte) bool {
	ns := t.Namespace(key)
	return ns != nil && ns.Evict
}

// RemovalEnablesEviction reports whether removing the namespace with prefix would move its keys,
// which are not evictable now, into a cache namespace.
func (t *NamespaceTable) RemovalEnablesEviction(prefix []byte) bool {
	pos, found := t.findPrefix(prefix)
	parent := t.parentNamespace(prefix)
	return found && !t.Namespaces[pos].Evict && parent != nil && parent.Evict
}

// fenceEvictions raises RouteFenceEpoch if keys move from a cache namespace to one that is not.
// Replicas then reject the evictions of a coordinator that has missed the change.
func (v *View) fenceEvictions(from, to *Namespace) {
	if from != nil && from.Evict && (to == nil || !to.Evict) {
		v.RouteFenceEpoch = v.Epoch
	}
}

func (u *NamespaceUpdate) applyTo(ns *Namespace) {
	if u.R != 0 {
		ns.R, ns.ClusterQuorum = u.R, false
	}
	if u.W != 0 {
		ns.W, ns.ClusterQuorum = u.W, false
	}
	setIfPresent(&ns.Siblings, u.Siblings)
	setIfPresent(&ns.MaxTTL, u.MaxTTL)
	setIfPresent(&ns.MaxBytes, u.MaxBytes)
	setIfPresent(&ns.Evict, u.Evict)
	setIfPresent(&ns.Home, u.Home)
	setIfPresent(&ns.Local, u.Local)
	setIfPresent(&ns.HashTags, u.HashTags)
}

func setIfPresent[T any](dst, src *T) {
	if src != nil {
		*dst = *src
	}
}

// checkSettings validates the settings of a namespace with the given consistency mode.
func (v *View) checkSettings(prefix []byte, s NamespaceSettings, mode Mode) error {
	switch {
	case s == NamespaceSettings{}:
		return nil
	case s.MaxTTL != 0 && (s.MaxTTL < MinMaxTTL || s.MaxTTL > MaxMaxTTL):
		return fmt.Errorf("namespace %q: the maximum TTL must be from 1 second to 3650 days, or 0 for no limit", prefix)
	case s.MaxBytes < 0:
		return fmt.Errorf("namespace %q: the maximum size must not be negative", prefix)
	case s.Local && mode == Strong:
		return fmt.Errorf("namespace %q: --local requires an always-writable namespace; use --r 1 --w 1, or --local=false for strong keys",
			prefix)
	case s.HashTags:
		return v.checkHashTags(prefix, mode)
	}
	return nil
}

// checkHome returns an error unless zone has a node that is not leaving.
func (t *NodeTable) checkHome(zone string) error {
	var zones []string
	for _, n := range t.Nodes {
		if n.Zone != "" && n.State != Leaving {
			zones = append(zones, n.Zone)
		}
	}
	slices.Sort(zones)
	switch {
	case slices.Contains(zones, zone):
		return nil
	case len(zones) == 0:
		return fmt.Errorf("zone %q has no nodes, because no node has a zone; assign zones with 'unkai rezone'", zone)
	}
	return fmt.Errorf("zone %q has no nodes; the cluster's zones are %q", zone, slices.Compact(zones))
}

// setClusterQuorum sets the cluster's N, R and W, and the quorums of the namespaces that follow them.
func (t *NamespaceTable) setClusterQuorum(n, r, w int) {
	t.N, t.R, t.W = n, r, w
	t.Namespaces = slices.Clone(t.Namespaces)
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; ns.ClusterQuorum {
			ns.R, ns.W = r, w
		}
	}
}
