package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// NamespaceTable maps each key to its quorums and settings.
type NamespaceTable struct {
	N int `json:"n"` // As configured; smaller replica sets use majorities
	R int `json:"r"` // For strong keys; namespaces have their own
	W int `json:"w"`
	// Namespaces are sorted by prefix. ModeEpoch is the last epoch in which a consistency mode
	// change started or was committed.
	Namespaces []Namespace `json:"namespaces,omitempty"`
	ModeEpoch  kv.Epoch    `json:"regimes,omitempty"`
	// RouteFenceEpoch is the last epoch in which keys stopped being evictable or a node rejoined empty.
	// It fences all buckets, so replicas reject a coordinator that has missed the change.
	RouteFenceEpoch kv.Epoch `json:"cache_epoch,omitempty"`

	lookup *namespaceLookup // Set by Seal
}

// Namespace gives the keys with a prefix their own R, W and settings. A key belongs to the
// namespace with the longest matching prefix, so the empty prefix is the default. Keys without a
// namespace are strong and use the cluster's R and W. A strong namespace uses the cluster's quorums too, and a
// higher W applies only to the acknowledgement of writes (MinWriteReplicas).
type Namespace struct {
	Prefix []byte `json:"prefix"`
	R      int    `json:"r"`
	W      int    `json:"w"`
	// ClusterQuorum makes R and W follow the cluster's when the replication factor changes. It is
	// set if no operator has chosen quorums for the namespace's keys.
	ClusterQuorum bool `json:"cluster_quorum,omitempty"`
	// Siblings makes a plain get return all conflicting versions of a key.
	Siblings bool `json:"siblings,omitempty"`
	NamespaceSettings
	// Change is the pending consistency mode change, or nil. While it is pending, the namespace
	// keeps its old R and W, and its keys are neither written nor handed off.
	Change *ModeChange `json:"change,omitempty"`
}

// ModeChange is a pending change of a namespace's consistency mode, or of the groups in which its keys
// are stored (hash_tags.go). Existing keys cannot change either, so the namespace must be empty.
// UpdateNamespace or RemoveNamespace starts the change, and every member then counts its keys in the namespace.
// CommitModeChange or CancelModeChange ends it.
type ModeChange struct {
	R             int  `json:"r"` // R, W and the settings after the change
	W             int  `json:"w"`
	ClusterQuorum bool `json:"cluster_quorum,omitempty"`
	NamespaceSettings
	// New and Removed are true if the change creates or removes the namespace.
	New     bool `json:"new,omitempty"`
	Removed bool `json:"removed,omitempty"`
	// Deadline is when an unfinished change must be cancelled, in Unix milliseconds.
	Deadline int64 `json:"until"`
}

// Mode is the consistency mode of a key.
type Mode string

// The consistency modes.
const (
	Strong   Mode = "strong"          // Each key is a linearizable register
	Eventual Mode = "always writable" // Accepts writes while any node is up, and merges them
)

// ModeOf returns the consistency mode that N, R and W imply.
func ModeOf(n, r, w int) Mode {
	if r+w > n && w > n/2 {
		return Strong
	}
	return Eventual
}

// Mode returns the consistency mode of ns. A nil ns stands for keys without a namespace.
func (t *NamespaceTable) Mode(ns *Namespace) Mode {
	if ns == nil {
		return Strong
	}
	return ModeOf(t.N, ns.R, ns.W)
}

// DefaultNamespace returns the namespace with the empty prefix, or nil if there is none.
func (t *NamespaceTable) DefaultNamespace() *Namespace {
	if len(t.Namespaces) > 0 && len(t.Namespaces[0].Prefix) == 0 {
		return &t.Namespaces[0]
	}
	return nil
}

// setDefaultQuorum sets N, and R and W for keys that match no prefix. If those keys become
// always-writable, it stores R and W in the default namespace and keeps majorities for future
// strong namespaces. The default namespace keeps its NamespaceSettings and Siblings.
func (t *NamespaceTable) setDefaultQuorum(n, r, w int) {
	def := Namespace{Prefix: []byte{}, R: r, W: w, ClusterQuorum: ModeOf(n, r, w) == Strong}
	if prev := t.DefaultNamespace(); prev != nil {
		def.NamespaceSettings = prev.NamespaceSettings
		def.Siblings = prev.Siblings
		t.dropNamespace(0)
	}
	if !def.ClusterQuorum || def.NamespaceSettings != (NamespaceSettings{}) {
		t.Namespaces = slices.Insert(t.Namespaces, 0, def)
	}
	if !def.ClusterQuorum {
		r, w = n/2+1, n/2+1
	}
	t.setClusterQuorum(n, r, w)
}

const (
	// MaxNamespaces is the maximum number of namespaces. They are stored and sent with the topology.
	MaxNamespaces = 1000
	// modeChangeTimeout limits a mode change, which blocks writes. It is in milliseconds.
	modeChangeTimeout = 60_000
)

// Errors of namespaces.
var (
	// ErrModeChanging reports that a mode change is already pending.
	ErrModeChanging = errors.New(
		"a namespace is changing its consistency mode or --hash-tags; wait until that change ends")
	// ErrReplicasChanging reports that a running job is changing N. Cancelling it would restore the
	// old N, with which the same R and W could imply the other mode.
	ErrReplicasChanging = errors.New(
		"the replication factor is changing, which affects the consistency mode; wait for that job or cancel it")
	// ErrNoNamespace reports that the namespace does not exist.
	ErrNoNamespace = errors.New("no such namespace")
	// ErrNamespaceNotEmpty reports that a namespace has keys and so cannot change its mode.
	ErrNamespaceNotEmpty = errors.New(
		"the namespace contains keys: export and delete them, change the namespace, and then import them")

	errNoModeChange = errors.New("topology: no namespace is changing its consistency mode")
)

// UpdateNamespace creates or changes the namespace with prefix. The update takes effect immediately
// if the keys keep their consistency mode and their records, and otherwise starts a ModeChange. Keys need other
// records if they enter or leave the groups of a namespace (changesLayout).
//
// A strong namespace's W must be at least the cluster's. A prepare quorum then always overlaps the
// write quorums of any earlier W, so changing W requires no work on existing keys.
func (t *Topology) UpdateNamespace(prefix []byte, u NamespaceUpdate, now int64) (Topology, error) {
	prev := t.parentNamespace(prefix) // The namespace of the keys so far
	ns := Namespace{Prefix: append([]byte{}, prefix...)}
	if pos, found := t.findPrefix(prefix); found {
		prev, ns = &t.Namespaces[pos], t.Namespaces[pos]
	} else {
		// A new namespace starts with its parent's quorums. It inherits Siblings only if the update sets no quorum.
		ns.R, ns.W = t.QuorumOf(prev)
		ns.ClusterQuorum = prev == nil || prev.ClusterQuorum
		ns.Siblings = prev != nil && prev.Siblings && u.R == 0 && u.W == 0
	}
	u.applyTo(&ns)
	if err := t.checkNamespace(&ns); err != nil {
		return Topology{}, err
	}
	if u.Home != nil && *u.Home != "" {
		if err := t.checkHome(*u.Home); err != nil {
			return Topology{}, err
		}
	}
	next, pos, found, err := t.cloneForNamespaceChange(prefix)
	if err != nil {
		return Topology{}, err
	}
	hasClusterDefaults := ns.R == t.R && ns.W == t.W && ns.NamespaceSettings == (NamespaceSettings{})
	enablesSiblings := u.Siblings != nil && *u.Siblings
	if len(prefix) == 0 && hasClusterDefaults && !enablesSiblings {
		// This default namespace would have no effect. It is created only if the operator has specified a quorum.
		if found {
			return t.RemoveNamespace(prefix, now)
		}
		if u.R == 0 && u.W == 0 {
			return next, nil
		}
	}
	if !found {
		if len(t.Namespaces) == MaxNamespaces {
			return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d namespaces",
				MaxNamespaces)
		}
		next.Namespaces = slices.Insert(next.Namespaces, pos, Namespace{Prefix: ns.Prefix})
	}
	if t.Mode(prev) == t.Mode(&ns) && !changesLayout(prev, &ns) {
		next.Namespaces[pos] = ns
		// If the keys stop being a cache, neither an eviction nor a delayed flush of that cache may remove them.
		next.fenceEvictions(prev, &ns)
		next.cancelFlushesOfCaches(t.Namespaces)
		return next, nil
	}
	return next.startModeChange(pos, prev, ModeChange{
		R:                 ns.R,
		W:                 ns.W,
		ClusterQuorum:     ns.ClusterQuorum,
		NamespaceSettings: ns.NamespaceSettings,
		New:               !found,
		Deadline:          now + modeChangeTimeout,
	})
}

// RemoveNamespace removes a namespace, whose keys then belong to its parent. It takes effect
// immediately if they keep their consistency mode and their records, and otherwise starts a ModeChange.
func (t *Topology) RemoveNamespace(prefix []byte, now int64) (Topology, error) {
	next, pos, found, err := t.cloneForNamespaceChange(prefix)
	if err != nil {
		return Topology{}, err
	}
	if !found {
		return Topology{}, fmt.Errorf("topology: %q: %w", prefix, ErrNoNamespace)
	}
	parent := t.parentNamespace(prefix)
	if t.Mode(parent) == t.Mode(&t.Namespaces[pos]) && !changesLayout(&t.Namespaces[pos], parent) {
		next.dropNamespace(pos)
		next.fenceEvictions(&t.Namespaces[pos], parent)
		next.cancelFlushesOfCaches(t.Namespaces)
		return next, nil
	}
	r, w := t.QuorumOf(parent)
	removal := ModeChange{R: r, W: w, Removed: true, Deadline: now + modeChangeTimeout}
	return next.startModeChange(pos, &t.Namespaces[pos], removal)
}

// cloneForNamespaceChange is like cloneNext, but also copies Namespaces. pos is the index of prefix
// in it, or the index at which to insert it.
func (t *Topology) cloneForNamespaceChange(prefix []byte) (next Topology, pos int, found bool, err error) {
	if t.ChangingNamespace() != nil {
		return Topology{}, 0, false, fmt.Errorf("topology: %w", ErrModeChanging)
	}
	if j := t.Job; j != nil && j.Kind == KindReplicas && j.Outcome == JobRunning {
		return Topology{}, 0, false, fmt.Errorf("topology: %w", ErrReplicasChanging)
	}
	next = t.cloneNext()
	next.Namespaces = slices.Clone(t.Namespaces)
	pos, found = t.findPrefix(prefix)
	return next, pos, found, nil
}

func (t *NamespaceTable) findPrefix(prefix []byte) (pos int, found bool) {
	return slices.BinarySearchFunc(t.Namespaces, prefix, func(ns Namespace, prefix []byte) int {
		return bytes.Compare(ns.Prefix, prefix)
	})
}

// startModeChange starts a mode change of the namespace at pos, whose keys so far belonged to prev.
// It raises the epoch of all buckets. A write from an earlier epoch is then either rejected by a
// replica or included in that replica's key count.
func (t *Topology) startModeChange(pos int, prev *Namespace, c ModeChange) (Topology, error) {
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	ns := &t.Namespaces[pos]
	ns.R, ns.W = t.QuorumOf(prev)
	ns.Change, t.ModeEpoch = &c, t.Epoch
	if err := t.checkGroups(); err != nil {
		return Topology{}, err
	}
	return *t, nil
}

// ChangingNamespace returns the namespace with a pending mode change, or nil.
func (t *NamespaceTable) ChangingNamespace() *Namespace {
	if i := slices.IndexFunc(t.Namespaces, func(ns Namespace) bool { return ns.Change != nil }); i >= 0 {
		return &t.Namespaces[i]
	}
	return nil
}

// KeyCount is the number of keys, including hints, that a member holds in the ChangingNamespace.
// Epoch is the topology under which it counted them.
type KeyCount struct {
	Node  kv.NodeID
	Epoch kv.Epoch
	Keys  int64
}

// CommitModeChange completes the pending mode change if every member has counted zero keys. After
// ErrNamespaceNotEmpty the change can never succeed, and the caller must cancel it.
//
// A count of zero is ignored if it predates the start of the change or the last bucket migration: a key could
// have moved from a node that had not counted yet to one that had. Repair also copies keys, but the source keeps
// them.
func (t *Topology) CommitModeChange(counts []KeyCount) (Topology, error) {
	ns := t.ChangingNamespace()
	if ns == nil {
		return Topology{}, errNoModeChange
	}
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	minEpoch := t.ModeEpoch
	for b := range t.ReplicaSets {
		minEpoch = max(minEpoch, t.ReplicaSets[b].Epoch)
	}
	for _, c := range counts {
		if c.Keys > 0 {
			return Topology{}, fmt.Errorf("topology: namespace %q: %w", ns.Prefix, ErrNamespaceNotEmpty)
		}
	}
	for _, n := range t.Nodes {
		if !slices.ContainsFunc(counts, func(c KeyCount) bool { return c.Node == n.ID && c.Epoch >= minEpoch }) {
			return Topology{}, fmt.Errorf("topology: node %v has not yet reported whether it stores keys of namespace %q",
				n.ID, ns.Prefix)
		}
	}
	c := ns.Change
	changed := Namespace{
		Prefix:            ns.Prefix,
		R:                 c.R,
		W:                 c.W,
		ClusterQuorum:     c.ClusterQuorum,
		Siblings:          ns.Siblings,
		NamespaceSettings: c.NamespaceSettings,
	}
	next := t.endModeChange(changed, !c.Removed)
	next.cancelFlushesOfCaches(t.Namespaces)
	next.ModeEpoch = next.Epoch
	return next, nil
}

// CancelModeChange undoes the pending mode change.
func (t *Topology) CancelModeChange() (Topology, error) {
	ns := t.ChangingNamespace()
	if ns == nil {
		return Topology{}, errNoModeChange
	}
	return t.endModeChange(*ns, !ns.Change.New), nil
}

// endModeChange ends the pending change by replacing its namespace with ns, or by removing it if
// keep is false.
func (t *Topology) endModeChange(ns Namespace, keep bool) Topology {
	next := t.cloneNext()
	next.Namespaces = slices.Clone(t.Namespaces)
	pos, _ := t.findPrefix(ns.Prefix)
	ns.Change = nil
	next.Namespaces[pos] = ns
	if !keep {
		next.dropNamespace(pos)
	}
	return next
}

func (t *NamespaceTable) dropNamespace(pos int) {
	t.Namespaces = slices.Delete(t.Namespaces, pos, pos+1)
	if len(t.Namespaces) == 0 {
		t.Namespaces = nil
	}
}

// parentNamespace returns the namespace with the longest proper prefix of prefix, or nil.
func (t *NamespaceTable) parentNamespace(prefix []byte) (out *Namespace) {
	for i := range t.Namespaces { // The longest match comes last.
		if ns := &t.Namespaces[i]; len(ns.Prefix) < len(prefix) && bytes.HasPrefix(prefix, ns.Prefix) {
			out = ns
		}
	}
	return out
}

// QuorumOf returns R and W of ns, or the cluster's if ns is nil.
func (t *NamespaceTable) QuorumOf(ns *Namespace) (r, w int) {
	if ns == nil {
		return t.R, t.W
	}
	return ns.R, ns.W
}

func (v *View) checkNamespace(ns *Namespace) error {
	switch {
	case len(ns.Prefix) > kv.MaxKeyLen:
		return fmt.Errorf("the prefix is %d bytes long, but the maximum key length is %d",
			len(ns.Prefix), kv.MaxKeyLen)
	case slices.ContainsFunc(ns.Prefix, func(c byte) bool { return c <= ' ' || c == 0x7f }):
		return fmt.Errorf("invalid key prefix %q: must not contain spaces or control characters", ns.Prefix)
	case ns.ClusterQuorum && (ns.R != v.R || ns.W != v.W):
		return fmt.Errorf("namespace %q cannot follow the cluster's quorums", ns.Prefix)
	}
	if err := v.checkQuorumAndSettings(ns.Prefix, ns.R, ns.W, ns.NamespaceSettings); err != nil || ns.Change == nil {
		return err
	}
	return v.checkQuorumAndSettings(ns.Prefix, ns.Change.R, ns.Change.W, ns.Change.NamespaceSettings)
}

func (v *View) checkQuorumAndSettings(prefix []byte, r, w int, s NamespaceSettings) error {
	switch {
	case r < 1 || r > v.N || w < 1 || w > v.N:
		return fmt.Errorf("namespace %q: R and W must be from 1 to N (%d), not %d and %d", prefix, v.N, r, w)
	case ModeOf(v.N, r, w) == Strong && w < v.W:
		return fmt.Errorf("namespace %q: strong keys need at least the cluster's write quorum; use --w %d or more, not %d",
			prefix, v.W, w)
	}
	return v.checkSettings(prefix, s, ModeOf(v.N, r, w))
}

func (v *View) validateNamespaces() error {
	if len(v.Namespaces) > MaxNamespaces {
		return fmt.Errorf("%d namespaces exceed the maximum of %d", len(v.Namespaces), MaxNamespaces)
	}
	if epoch := max(v.ModeEpoch, v.RouteFenceEpoch); epoch > v.Epoch {
		return fmt.Errorf("buckets were fenced in future epoch %d", epoch)
	}
	changing := 0
	for i := range v.Namespaces {
		ns := &v.Namespaces[i]
		if err := v.checkNamespace(ns); err != nil {
			return err
		}
		if i > 0 && bytes.Compare(v.Namespaces[i-1].Prefix, ns.Prefix) >= 0 {
			return fmt.Errorf("namespace %q is duplicated or out of order", ns.Prefix)
		}
		if ns.Change == nil {
			continue
		}
		changing++
		keepsMode := ModeOf(v.N, ns.Change.R, ns.Change.W) == v.Mode(ns)
		keepsLayout := !ns.mayHaveHashTags() && !hasHashTags(v.parentNamespace(ns.Prefix))
		createsAndRemoves := ns.Change.New && ns.Change.Removed
		if changing > 1 || (keepsMode && keepsLayout) || createsAndRemoves {
			return fmt.Errorf("namespace %q has an invalid pending change", ns.Prefix)
		}
	}
	return nil
}
