package topology

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/access"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

// A limit is a number in a topology with the lowest and highest valid values.
type limit struct {
	name     string
	min, max int
	set      func(t *Topology, n int)
}

// unbounded marks the side of a limit that has no invalid value.
const unbounded = -1 << 30

func numbered[T any](n int, newElement func(i int, name []byte) T) []T {
	list := make([]T, n)
	for i := range list {
		list[i] = newElement(i, fmt.Appendf(nil, "%05d", i))
	}
	return list
}

func withUser(t *Topology, edit func(*User)) {
	t.Users = []User{newUser("u", access.Read)}
	edit(&t.Users[0])
}

func listLimits(base *Topology) []limit {
	epoch, maxSeat := int(base.Epoch), int(base.MaxSeat)
	text := func(n int) []byte { return bytes.Repeat([]byte("x"), n) }
	tagged := Namespace{R: 2, W: 2, HashTags: true}
	limits := []limit{
		{"removed nodes", unbounded, maxRemoved, func(t *Topology, n int) {
			t.Removed = slices.Grow(t.Removed, n)[:n]
		}},
		{"jobs", unbounded, maxHistory, func(t *Topology, n int) { t.JobHistory = make([]Job, n) }},
		{"feature level", unbounded, MaxFeatureLevel, func(t *Topology, n int) { t.RaisedLevel = n }},
		{"throttle", 0, unbounded, func(t *Topology, n int) { t.Throttle = int64(n) }},
		{"auto-replace delay", MinAutoReplace, unbounded, func(t *Topology, n int) { t.AutoReplaceAfter = int64(n) }},
		{"replica sets", base.Buckets, base.Buckets, func(t *Topology, n int) {
			t.ReplicaSets = slices.Repeat(t.ReplicaSets[:1], n)
		}},
		{"node ID", 3, unbounded, func(t *Topology, n int) {
			t.Nodes[2].ID, t.Managers = kv.NodeID(n), t.Managers[:1]
		}},
		{"first node ID", 1, 1, func(t *Topology, n int) {
			t.Nodes[0].ID, t.Managers = kv.NodeID(n), t.Managers[2:]
		}},
		{"seat", 1, maxSeat, func(t *Topology, n int) { t.Nodes[0].Seat = kv.Seat(n) }},
		{"weight", 1, MaxWeight, func(t *Topology, n int) { t.Nodes[0].Weight = n }},
		{"managers", 1, unbounded, func(t *Topology, n int) { t.Managers = t.Managers[:n] }},
		{"last manager", 3, 3, func(t *Topology, n int) { t.Managers[2] = kv.NodeID(n) }},
		{"N", 1, maxReplicas, func(t *Topology, n int) { t.N, t.R, t.W = n, n, n }},
		{"R", 1, 3, func(t *Topology, n int) { t.R, t.W = n, 3 }},
		{"W", 2, 3, func(t *Topology, n int) { t.W = n }},
		{"epoch of a set", 1, epoch, func(t *Topology, n int) { t.ReplicaSets[0].Epoch = kv.Epoch(n) }},
		{"replicas", 1, maxReplicas, func(t *Topology, n int) {
			t.MaxSeat = 2 * maxReplicas
			t.ReplicaSets[0].Replicas = numbered(n, func(i int, _ []byte) kv.Seat { return kv.Seat(i + 1) })
		}},
		{"pending deletes", unbounded, 2 * maxReplicas, func(t *Topology, n int) {
			t.MaxSeat = 2 * maxReplicas
			t.ReplicaSets[0].PendingDelete = numbered(n, func(i int, _ []byte) kv.Seat { return kv.Seat(i + 1) })
		}},
		{"seat of a replica", 1, maxSeat, func(t *Topology, n int) {
			t.ReplicaSets[0].Replicas = []kv.Seat{kv.Seat(n)}
		}},
		{"second replica", 2, maxSeat, func(t *Topology, n int) {
			t.ReplicaSets[0].Replicas = []kv.Seat{1, kv.Seat(n)}
		}},
		{"flush epoch", unbounded, epoch, func(t *Topology, n int) { t.FlushEpoch = kv.Epoch(n) }},
		{"epoch of a prefix flush", unbounded, epoch, func(t *Topology, n int) {
			t.FlushEpoch, t.PrefixFlushEpoch = 1, t.Epoch
			t.FlushedPrefixes = []FlushedPrefix{{Prefix: text(1), Epoch: kv.Epoch(n)}}
		}},
		{"prefix flushes", unbounded, MaxPrefixFlushes, func(t *Topology, n int) {
			t.PrefixFlushEpoch = 1
			t.FlushedPrefixes = numbered(n, func(_ int, name []byte) FlushedPrefix {
				return FlushedPrefix{Prefix: name, Epoch: 1}
			})
		}},
		{"mode epoch", unbounded, epoch, func(t *Topology, n int) { t.ModeEpoch = kv.Epoch(n) }},
		{"fence epoch", unbounded, epoch, func(t *Topology, n int) { t.RouteFenceEpoch = kv.Epoch(n) }},
		{"namespaces", unbounded, MaxNamespaces, func(t *Topology, n int) {
			t.Namespaces = numbered(n, func(_ int, name []byte) Namespace {
				return Namespace{Prefix: name, R: 1, W: 1}
			})
		}},
		{"second namespace", 'b', unbounded, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{Prefix: []byte("a"), R: 1, W: 1}, {Prefix: []byte{byte(n)}, R: 1, W: 1}}
		}},
		{"R of a namespace", 1, 3, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{Prefix: text(1), R: n, W: 1}}
		}},
		{"W of a namespace", 1, 3, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{Prefix: text(1), R: 1, W: n}}
		}},
		{"indexes", unbounded, MaxIndexes, func(t *Topology, n int) {
			t.LastIndexNumber = uint32(n)
			t.Indexes = numbered(n, func(i int, name []byte) Index {
				return Index{Number: uint32(i + 1), Prefix: name, Field: "f"}
			})
		}},
		{"index number", 1, 5, func(t *Topology, n int) {
			t.LastIndexNumber, t.Indexes = 5, []Index{{Number: uint32(n), Field: "f"}}
		}},
		{"users", unbounded, MaxUsers, func(t *Topology, n int) {
			t.Users = numbered(n, func(_ int, name []byte) User { return newUser(string(name), access.Read) })
		}},
		{"second user", 'b', unbounded, func(t *Topology, n int) {
			t.Users = []User{newUser("a", access.Read), newUser(string(rune(n)), access.Read)}
		}},
		{"username", 1, maxUsernameLen, func(t *Topology, n int) {
			withUser(t, func(u *User) { u.Name = strings.Repeat("x", n) })
		}},
		{"prefixes of a user", unbounded, maxPrefixes, func(t *Topology, n int) {
			withUser(t, func(u *User) { u.Prefixes = numbered(n, func(_ int, name []byte) []byte { return name }) })
		}},
		{"prefix bytes of a user", unbounded, maxPrefixBytes, func(t *Topology, n int) {
			withUser(t, func(u *User) { u.Prefixes = slices.Collect(slices.Chunk(text(n), kv.MaxKeyLen)) })
		}},
		{"password hash", unbounded, maxPasswordHashLen, func(t *Topology, n int) {
			withUser(t, func(u *User) { u.PasswordHash = string(text(n)) })
		}},
		{"flushed prefix length", 1, kv.MaxKeyLen, func(t *Topology, n int) {
			t.PrefixFlushEpoch, t.FlushedPrefixes = 1, []FlushedPrefix{{Prefix: text(n), Epoch: 1}}
		}},
		{"second flushed prefix", 'b', unbounded, func(t *Topology, n int) {
			t.PrefixFlushEpoch = 1
			t.FlushedPrefixes = []FlushedPrefix{{Prefix: []byte("a"), Epoch: 1}, {Prefix: []byte{byte(n)}, Epoch: 1}}
		}},
		{"scheduled prefix length", 1, kv.MaxKeyLen, func(t *Topology, n int) {
			t.ScheduledFlushes = []ScheduledFlush{{Prefix: text(n), At: 1}}
		}},
		{"time of a scheduled flush", 1, unbounded, func(t *Topology, n int) {
			t.ScheduledFlushes = []ScheduledFlush{{Prefix: text(1), At: int64(n)}}
		}},
		{"maximum TTL", MinMaxTTL, MaxMaxTTL, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: 1, W: 1, MaxTTL: int64(n)}}
		}},
		{"prefix length with hash tags", unbounded, hashtag.MaxPrefixLen, func(t *Topology, n int) {
			t.Namespaces = []Namespace{withPrefix(string(text(n)), tagged)}
		}},
		{"scheduled prefix length with hash tags", unbounded, 1, func(t *Topology, n int) {
			t.Namespaces = []Namespace{withPrefix("x", tagged)}
			t.ScheduledFlushes = []ScheduledFlush{{Prefix: text(n), At: 1}}
		}},
		{"R that follows the cluster", 2, 2, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: n, W: 2, ClusterQuorum: true}}
		}},
		{"W that follows the cluster", 2, 2, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: 2, W: n, ClusterQuorum: true}}
		}},
		{"R before a mode change", 1, 3, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: n, W: 1, Change: &ModeChange{R: 2, W: 2}}}
		}},
		{"R after a mode change", 1, 3, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: 2, W: 2, Change: &ModeChange{R: n, W: 1}}}
		}},
		{"mode changes", unbounded, 1, func(t *Topology, n int) {
			t.Namespaces = numbered(n, func(_ int, name []byte) Namespace {
				return Namespace{Prefix: name, R: 2, W: 2, Change: &ModeChange{R: 1, W: 1}}
			})
		}},
		{"flags of a mode change", unbounded, 1, func(t *Topology, n int) {
			t.Namespaces = []Namespace{{R: 2, W: 2, Change: &ModeChange{R: 1, W: 1, New: true, Removed: n > 1}}}
		}},
		{"leaving replicas of a joining bucket", unbounded, 0, func(t *Topology, n int) {
			s := &t.ReplicaSets[0]
			s.Joining, s.Leaving = s.Replicas, s.Replicas[:n]
		}},
	}
	for name, set := range map[string]func(*Topology, []byte){
		"namespace": func(t *Topology, p []byte) { t.Namespaces = []Namespace{{Prefix: p, R: 1, W: 1}} },
		"index": func(t *Topology, p []byte) {
			t.LastIndexNumber, t.Indexes = 1, []Index{{Number: 1, Prefix: p, Field: "f"}}
		},
		"user": func(t *Topology, p []byte) { withUser(t, func(u *User) { u.Prefixes = [][]byte{p} }) },
	} {
		limits = append(limits,
			limit{name + " prefix length", unbounded, kv.MaxKeyLen, func(t *Topology, n int) { set(t, text(n)) }},
			limit{name + " prefix byte", '!', '~', func(t *Topology, n int) { set(t, []byte{byte(n)}) }})
	}
	return limits
}

// A node adopts any topology that passes validation, and no change can be decided that fails it. Each limit must
// therefore accept its last valid value and reject the next.
func TestValidationAtEachLimit(t *testing.T) {
	base := newNamespaceCluster(t, 3)
	base = mustSeal(t)(base.RaiseFeatureLevel(MaxFeatureLevel))
	for _, l := range listLimits(&base) {
		check := func(n int, isValid bool) {
			top := base
			top.Nodes, top.Managers = slices.Clone(base.Nodes), slices.Clone(base.Managers)
			top.ReplicaSets = slices.Clone(base.ReplicaSets)
			l.set(&top, n)
			err := top.validate()
			if err == nil {
				err = top.validateSets(nil, nil)
			}
			if (err == nil) != isValid {
				t.Errorf("%s = %d: got the error %v, want valid: %t", l.name, n, err, isValid)
			}
		}
		if l.min != unbounded {
			check(l.min, true)
			check(l.min-1, false)
		}
		if l.max != unbounded {
			check(l.max, true)
			check(l.max+1, false)
		}
	}
}
