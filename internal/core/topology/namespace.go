package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai"
)

// Namespace is all keys that begin with a prefix and with none of another namespace that is
// longer. They have an R and W of their own. The one with the empty prefix is all other keys;
// without it these are strong, and have the cluster's.
type Namespace struct {
	Prefix []byte `json:"prefix"`
	R      int    `json:"r"`
	W      int    `json:"w"`
	// Siblings has a plain get answer all values that stand beside each other.
	Siblings bool `json:"siblings,omitempty"`
	// Change is what its regime changes to: until that is done or cancelled its keys are
	// neither changed nor handed over, and it has the R and W from before. nil: it stays as it is.
	Change *ModeChange `json:"change,omitempty"`
}

// ModeChange is the change of a namespace from one regime to the other. It takes two steps,
// since no key can change with it: SetNamespace or RemoveNamespace, after which every member
// counts the keys that it holds; and CommitModeChange, or CancelModeChange.
type ModeChange struct {
	R int `json:"r"` // afterwards
	W int `json:"w"`
	// New and Removed say that there was no such namespace before, or will be none.
	New     bool `json:"new,omitempty"`
	Removed bool `json:"removed,omitempty"`
	// Deadline is when it has to be cancelled if it is not done, in milliseconds since 1970.
	Deadline int64 `json:"until"`
}

// Mode is what is promised of a key.
type Mode string

// The regimes.
const (
	Strong   Mode = "strong"          // one linearizable register
	Eventual Mode = "always writable" // takes changes while any node is up, and merges them
)

// ModeOf is the regime that N, R and W make.
func ModeOf(n, r, w int) Mode {
	if r+w > n && w > n/2 {
		return Strong
	}
	return Eventual
}

// Mode is that of a namespace; of nil, that of keys that have none.
func (t *Topology) Mode(ns *Namespace) Mode {
	if ns == nil {
		return Strong
	}
	return ModeOf(t.N, ns.R, ns.W)
}

// DefaultNamespace is the namespace of the keys that have no other; nil: they have none.
func (t *Topology) DefaultNamespace() *Namespace {
	if len(t.Namespaces) > 0 && len(t.Namespaces[0].Prefix) == 0 {
		return &t.Namespaces[0]
	}
	return nil
}

// choose gives the keys that have no other namespace these N, R and W. If that makes them always
// writable, majorities are left for the strong ones that there may come to be.
func (t *Topology) choose(n, r, w int) {
	if t.DefaultNamespace() != nil {
		t.dropNamespace(0)
	}
	if ModeOf(n, r, w) == Eventual {
		t.Namespaces = slices.Insert(t.Namespaces, 0, Namespace{Prefix: []byte{}, R: r, W: w})
		r, w = n/2+1, n/2+1
	}
	t.N, t.R, t.W = n, r, w
}

const (
	// MaxNamespaces is how many there can be.
	MaxNamespaces = 1000
	// namespaceLevel is that of the first release whose nodes keep to them.
	namespaceLevel = 2
	// regimeChangeLimit is for how many milliseconds a change of the regime may go on, since
	// keys cannot be changed meanwhile.
	regimeChangeLimit = 60_000
)

// Errors of namespaces.
var (
	// ErrModeChanging says that the regime of a namespace is being changed already.
	ErrModeChanging = errors.New("a namespace is changing its consistency mode; wait until that change ends")
	// ErrReplicasChanging says that N may still become again what it was: with the same R and W
	// that could be the other regime.
	ErrReplicasChanging = errors.New("the replication factor is changing, which affects the consistency mode; wait for that job or cancel it")
	// ErrNoNamespace says that there is no such namespace.
	ErrNoNamespace = errors.New("no such namespace")
	// ErrNamespacesUnsupported says that a node of the earlier release may take part still.
	ErrNamespacesUnsupported = errors.New("the earlier release does not support namespaces: upgrade all nodes, run 'unkai upgrade finish' and try again")
	// ErrNamespaceNotEmpty says that a namespace has keys, which cannot change their regime.
	ErrNamespaceNotEmpty = errors.New("the namespace contains keys: export and delete them, change the namespace, and then import them")

	errNoRegimeChange = errors.New("topology: no namespace is changing its consistency mode")
)

// SetNamespace is the topology in which the keys with a prefix have that R and W. What does not
// change their regime is done with it; else see RegimeChange.
//
// A strong namespace may ask more replicas than the cluster's W, and not fewer: so whatever one
// W has accepted is found by those who are asked for promises under another, and no key has to
// be looked at when W changes.
func (t *Topology) SetNamespace(prefix []byte, r, w int, now int64) (Topology, error) {
	if len(prefix) == 0 && t.DefaultNamespace() != nil && r == t.R && w == t.W {
		return t.RemoveNamespace(prefix, now) // which is the same
	}
	ns := Namespace{Prefix: append([]byte{}, prefix...), R: r, W: w}
	if err := t.checkNamespace(&ns); err != nil {
		return Topology{}, err
	}
	next, at, found, err := t.changingNamespace(prefix)
	if err != nil {
		return Topology{}, err
	}
	if !found && len(t.Namespaces) == MaxNamespaces {
		return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d namespaces", MaxNamespaces)
	}
	was := t.around(prefix)
	if found {
		was = &t.Namespaces[at]
		ns.Siblings = was.Siblings
	} else {
		next.Namespaces = slices.Insert(next.Namespaces, at, ns)
	}
	if t.Mode(was) == t.Mode(&ns) {
		next.Namespaces[at] = ns
		return next, nil
	}
	return next.changeRegime(at, was, ModeChange{R: r, W: w, New: !found, Deadline: now + regimeChangeLimit})
}

// RemoveNamespace is the topology in which the keys with a prefix are as if it had not been
// set. What does not change their regime is done with it; else see RegimeChange.
func (t *Topology) RemoveNamespace(prefix []byte, now int64) (Topology, error) {
	next, at, found, err := t.changingNamespace(prefix)
	if err != nil {
		return Topology{}, err
	}
	if !found {
		return Topology{}, fmt.Errorf("topology: %q: %w", prefix, ErrNoNamespace)
	}
	then := t.around(prefix)
	if t.Mode(then) == t.Mode(&t.Namespaces[at]) {
		next.dropNamespace(at)
		return next, nil
	}
	r, w := t.quorumOf(then)
	return next.changeRegime(at, &t.Namespaces[at], ModeChange{R: r, W: w, Removed: true, Deadline: now + regimeChangeLimit})
}

// SetSiblings is the topology in which a plain get of a namespace's keys answers all values that
// stand beside each other, or one of them.
func (t *Topology) SetSiblings(prefix []byte, all bool) (Topology, error) {
	next, at, found, err := t.changingNamespace(prefix)
	if err == nil && !found {
		err = fmt.Errorf("topology: %q: %w", prefix, ErrNoNamespace)
	}
	if err != nil {
		return Topology{}, err
	}
	next.Namespaces[at].Siblings = all
	return next, nil
}

// changingNamespace is a copy with the next epoch whose namespaces may be changed, and where in
// them a prefix is, or belongs.
func (t *Topology) changingNamespace(prefix []byte) (next Topology, at int, found bool, err error) {
	if t.ChangingNamespace() != nil {
		return Topology{}, 0, false, fmt.Errorf("topology: %w", ErrModeChanging)
	}
	if j := t.Job; j != nil && j.Kind == KindReplicas && j.Outcome == JobRunning {
		return Topology{}, 0, false, fmt.Errorf("topology: %w", ErrReplicasChanging)
	}
	next = t.next()
	next.Namespaces = slices.Clone(t.Namespaces)
	at, found = slices.BinarySearchFunc(t.Namespaces, prefix, func(ns Namespace, prefix []byte) int { return bytes.Compare(ns.Prefix, prefix) })
	return next, at, found, nil
}

// changeRegime begins to change the regime of a namespace that was as given, in an epoch of all
// buckets: what is proposed under an earlier one is refused once a replica has heard of it, and
// counted if it has not.
func (t *Topology) changeRegime(at int, was *Namespace, c ModeChange) (Topology, error) {
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	ns := &t.Namespaces[at]
	ns.R, ns.W = t.quorumOf(was)
	ns.Change, t.ModeEpoch = &c, t.Epoch
	return *t, nil
}

// ChangingNamespace is the namespace of which the regime is being changed; nil: there is none.
func (t *Topology) ChangingNamespace() *Namespace {
	if i := slices.IndexFunc(t.Namespaces, func(ns Namespace) bool { return ns.Change != nil }); i >= 0 {
		return &t.Namespaces[i]
	}
	return nil
}

// KeyCount is how many keys of the namespace whose regime is being changed a member holds, be
// they only kept for others, and under which topology it has counted them.
type KeyCount struct {
	Node  unkai.NodeID
	Epoch unkai.Epoch
	Keys  int64
}

// CommitModeChange is the topology in which the regime has changed, if every member has counted no
// key. An error that is ErrNamespaceNotEmpty says that it never will be: it has to be cancelled.
//
// Nobody can have a key then. Counts made before the change began, or before a bucket last came
// to another node, are not enough: a key could have gone to one who had counted from one who had
// not. Repairs bring keys from one replica to another too, but the first one keeps them.
func (t *Topology) CommitModeChange(counts []KeyCount) (Topology, error) {
	ns := t.ChangingNamespace()
	if ns == nil {
		return Topology{}, errNoRegimeChange
	}
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	since := t.ModeEpoch
	for b := range t.ReplicaSets {
		since = max(since, t.ReplicaSets[b].Epoch)
	}
	for _, c := range counts {
		if c.Keys > 0 {
			return Topology{}, fmt.Errorf("topology: namespace %q: %w", ns.Prefix, ErrNamespaceNotEmpty)
		}
	}
	for _, n := range t.Nodes {
		if !slices.ContainsFunc(counts, func(c KeyCount) bool { return c.Node == n.ID && c.Epoch >= since }) {
			return Topology{}, fmt.Errorf("topology: node %v has not yet reported whether it stores keys of namespace %q", n.ID, ns.Prefix)
		}
	}
	next := t.endRegimeChange(ns, !ns.Change.Removed, ns.Change.R, ns.Change.W)
	next.ModeEpoch = next.Epoch
	return next, nil
}

// CancelModeChange is the topology in which all is as before the change of a regime began.
func (t *Topology) CancelModeChange() (Topology, error) {
	ns := t.ChangingNamespace()
	if ns == nil {
		return Topology{}, errNoRegimeChange
	}
	return t.endRegimeChange(ns, !ns.Change.New, ns.R, ns.W), nil
}

// endRegimeChange is the topology in which a namespace has that R and W, or is not there.
func (t *Topology) endRegimeChange(ns *Namespace, stays bool, r, w int) Topology {
	next := t.next()
	next.Namespaces = slices.Clone(t.Namespaces)
	at := slices.IndexFunc(next.Namespaces, func(n Namespace) bool { return n.Change != nil })
	if next.Namespaces[at] = (Namespace{Prefix: ns.Prefix, R: r, W: w, Siblings: ns.Siblings}); !stays {
		next.dropNamespace(at)
	}
	return next
}

func (t *Topology) dropNamespace(at int) {
	if t.Namespaces = slices.Delete(t.Namespaces, at, at+1); len(t.Namespaces) == 0 {
		t.Namespaces = nil
	}
}

// around is the namespace whose keys those with a prefix are if that has none of its own; nil:
// there is none either.
func (t *Topology) around(prefix []byte) (out *Namespace) {
	for i := range t.Namespaces { // of those that fit the longest comes last
		if ns := &t.Namespaces[i]; len(ns.Prefix) < len(prefix) && bytes.HasPrefix(prefix, ns.Prefix) {
			out = ns
		}
	}
	return out
}

// quorumOf is R and W of a namespace; of nil, those of keys that have none.
func (t *Topology) quorumOf(ns *Namespace) (r, w int) {
	if ns == nil {
		return t.R, t.W
	}
	return ns.R, ns.W
}

// checkNamespace says what is wrong with a namespace that somebody wants, or that is there.
func (t *Topology) checkNamespace(ns *Namespace) error {
	switch {
	case t.FeatureLevel() < namespaceLevel:
		return ErrNamespacesUnsupported
	case len(ns.Prefix) > unkai.MaxKeyLen:
		return fmt.Errorf("the prefix is %d bytes long, but the maximum key length is %d", len(ns.Prefix), unkai.MaxKeyLen)
	case slices.ContainsFunc(ns.Prefix, func(c byte) bool { return c <= ' ' || c == 0x7f }):
		return fmt.Errorf("invalid key prefix %q: must not contain spaces or control characters", ns.Prefix)
	}
	if err := t.checkReplies(ns.Prefix, ns.R, ns.W); err != nil || ns.Change == nil {
		return err
	}
	return t.checkReplies(ns.Prefix, ns.Change.R, ns.Change.W)
}

func (t *Topology) checkReplies(prefix []byte, r, w int) error {
	switch {
	case r < 1 || r > t.N || w < 1 || w > t.N:
		return fmt.Errorf("namespace %q: R and W must be from 1 to N (%d), not %d and %d", prefix, t.N, r, w)
	case ModeOf(t.N, r, w) == Strong && w < t.W:
		return fmt.Errorf("namespace %q: strong keys need at least the cluster's write quorum; use --w %d or more, not %d", prefix, t.W, w)
	}
	return nil
}

// validNamespaces says what is wrong with them all.
func (t *Topology) validNamespaces() error {
	if len(t.Namespaces) > MaxNamespaces {
		return fmt.Errorf("%d namespaces exceed the maximum of %d", len(t.Namespaces), MaxNamespaces)
	}
	if t.ModeEpoch > t.Epoch {
		return fmt.Errorf("consistency modes changed in future epoch %d", t.ModeEpoch)
	}
	changing := 0
	for i := range t.Namespaces {
		ns := &t.Namespaces[i]
		if err := t.checkNamespace(ns); err != nil {
			return err
		}
		if i > 0 && bytes.Compare(t.Namespaces[i-1].Prefix, ns.Prefix) >= 0 {
			return fmt.Errorf("namespace %q is duplicated or out of order", ns.Prefix)
		}
		if ns.Change == nil {
			continue
		}
		if changing++; changing > 1 || ModeOf(t.N, ns.Change.R, ns.Change.W) == t.Mode(ns) || ns.Change.New && ns.Change.Removed {
			return fmt.Errorf("namespace %q has an invalid pending change", ns.Prefix)
		}
	}
	return nil
}
