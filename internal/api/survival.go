package api

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// FaultTolerance is what the cluster does and survives at this moment, as far as the
// node that tells it sees the others.
type FaultTolerance struct {
	// HasEventual says that there are always writable keys, too: of them Namespaces tells, and all else
	// is said of strong keys.
	HasEventual bool      `json:"mixed,omitempty"`
	Writes      Tolerance `json:"writes"`
	Reads       Tolerance `json:"reads"`
	// Zones that have a name, and nodes that answer.
	Zones []string `json:"zones,omitempty"`
	// Unreachable are the nodes that do not answer.
	Unreachable []string `json:"away"`
	Nodes       int      `json:"nodes"` // with those
	// Full are the nodes whose stores refuse growth, and Growth what writes that make
	// data grow survive, for which they count as away; both only when there are such.
	Full          []string   `json:"full,omitempty"`
	GrowingWrites *Tolerance `json:"growth,omitempty"`
	// Recoveries are those of them that would help buckets without a quorum, and Lost is
	// how many of these buckets have none even when all nodes are back.
	Recoveries  []NodeRecovery `json:"back,omitempty"`
	LostBuckets int            `json:"lost"`
	// HandoffPending are nodes that do not answer and whose buckets others hold. Changes of always writable
	// keys that nobody else has are waited for.
	HandoffPending []string `json:"owing,omitempty"`
	// UnderReplicated are buckets with a replica that was lost; null: there are none.
	UnderReplicated *UnderReplication `json:"holes,omitempty"`
	// CriticalNodes are the nodes without which some bucket cannot be written or read.
	// Any other may be restarted.
	CriticalNodes []string `json:"needed"`
	// RestartSafe says whether any node, one after the other, may be restarted now.
	RestartSafe bool          `json:"restart_safe"`
	Managers    ManagerQuorum `json:"managers"`
	Buckets     int           `json:"buckets"`
	// Unavailable is how many cannot be written, or not be read, now.
	Unavailable int `json:"unavailable"`
	Migrating   int `json:"moving"` // on their way to other replicas
	// Namespaces with another R and W than the cluster survive other things.
	Namespaces []NamespaceTolerance `json:"namespaces,omitempty"`
}

// NamespaceTolerance is what the namespaces with one R and W survive.
type NamespaceTolerance struct {
	Prefixes []string `json:"prefixes"`
	Mode     string   `json:"regime"`
	// Nodes and Zones may fail, whichever they are, before some keys cannot be read and
	// written; -1: some cannot be now.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// Disks is how many nodes may lose what they hold before an acknowledged change can be lost.
	Disks int `json:"lost"`
}

// Tolerance is what one kind of operation survives.
type Tolerance struct {
	// Nodes is how many nodes may fail, whichever they are, before some bucket has
	// no quorum; -1: some has none now. Zones is the same for whole zones.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// CriticalZones are those whose failure alone stops some bucket.
	CriticalZones []string `json:"needed_zones,omitempty"`
	// WithoutQuorum is how many buckets have no quorum now; Buckets the first of them.
	WithoutQuorum int   `json:"without_quorum"`
	Buckets       []int `json:"buckets,omitempty"`
}

// NodeRecovery is what the return of a node would mean for buckets without a quorum.
type NodeRecovery struct {
	Node      string `json:"node"`
	Buckets   int    `json:"buckets"` // that miss it
	Recovered int    `json:"enough"`  // that need nobody else
}

// ManagerQuorum are who decides the topology.
type ManagerQuorum struct {
	Nodes []string `json:"nodes"`
	Alive int      `json:"alive"`
	// Spare is how many of them may fail before the topology cannot be changed;
	// below 0: it cannot be now.
	Spare int `json:"spare"`
}

// maxNamed is how many buckets without a quorum are named.
const maxNamed = 16

// NewFaultTolerance gives what a topology survives its public names.
func NewFaultTolerance(top *topology.Topology, alive, full func(unkai.NodeID) bool) *FaultTolerance {
	h := top.Health(alive)
	s := &FaultTolerance{
		HasEventual: top.HasMixedModes(), Writes: tolerance(&h, &h.Writes), Reads: tolerance(&h, &h.Reads), Zones: h.Zones, LostBuckets: h.LostBuckets,
		Unavailable: h.CountUnavailable(), Nodes: len(top.Nodes), Unreachable: []string{}, CriticalNodes: names(h.CriticalNodes), Buckets: top.Buckets, Migrating: top.CountMigrating(),
		Managers: ManagerQuorum{Nodes: names(top.Managers), Alive: h.ManagersAlive, Spare: h.ManagersSpare},
	}
	for _, n := range top.Nodes {
		if !alive(n.ID) {
			s.Unreachable = append(s.Unreachable, n.ID.String())
		} else if full(n.ID) {
			s.Full = append(s.Full, n.ID.String())
		}
	}
	if len(s.Full) > 0 {
		g := top.Health(func(id unkai.NodeID) bool { return alive(id) && !full(id) })
		growth := tolerance(&g, &g.Writes)
		s.GrowingWrites = &growth
		if growth.WithoutQuorum == 0 {
			s.CriticalNodes = names(g.CriticalNodes)
		}
	}
	for _, id := range top.HandoffPending() {
		if !alive(id) {
			s.HandoffPending = append(s.HandoffPending, id.String())
		}
	}
	s.UnderReplicated = newHoles(top, alive)
	for _, n := range top.NamespaceTolerances(alive) {
		out := NamespaceTolerance{Mode: string(n.Mode), Nodes: n.Nodes, Disks: n.Disks}
		if len(h.Zones) > 0 {
			out.Zones = &n.Zones
		}
		for _, ns := range n.Namespaces {
			out.Prefixes = append(out.Prefixes, string(ns.Prefix))
		}
		s.Namespaces = append(s.Namespaces, out)
	}
	for _, r := range h.Recoveries {
		s.Recoveries = append(s.Recoveries, NodeRecovery{Node: r.Node.String(), Buckets: r.Buckets, Recovered: r.Recovered})
	}
	s.RestartSafe = len(s.CriticalNodes) == 0 && s.Unavailable == 0
	return s
}

func tolerance(h *topology.Health, e *topology.Tolerance) Tolerance {
	out := Tolerance{Nodes: e.Nodes, CriticalZones: e.CriticalZones, WithoutQuorum: len(e.WithoutQuorum)}
	if len(h.Zones) > 0 {
		out.Zones = &e.Zones
	}
	for _, b := range e.WithoutQuorum[:min(len(e.WithoutQuorum), maxNamed)] {
		out.Buckets = append(out.Buckets, int(b))
	}
	return out
}

func names(ids []unkai.NodeID) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = id.String()
	}
	return out
}

// ToleratedFailures is how many nodes may fail before some bucket cannot be written, or not be
// read; -1: one cannot be now.
func (s *FaultTolerance) ToleratedFailures() int { return min(s.Writes.Nodes, s.Reads.Nodes) }

// Describe is what the cluster survives, in plain words: a word, and what is to be
// said of it.
func (s *FaultTolerance) Describe() (lines [][2]string) {
	say := func(when bool, word, format string, args ...any) {
		if when {
			lines = append(lines, [2]string{word, fmt.Sprintf(format, args...)})
		}
	}
	for _, e := range []struct {
		*Tolerance
		what string
	}{{&s.Writes, "written"}, {&s.Reads, "read"}} {
		say(e.WithoutQuorum > 0, "NO QUORUM", "%s of %d buckets cannot be %s: too few of their replicas are reachable (%s)", s.buckets(e.WithoutQuorum), s.Buckets, e.what, listed(e.Buckets, e.WithoutQuorum))
	}
	for _, r := range s.Recoveries {
		switch {
		case r.Recovered == r.Buckets:
			say(true, "recover", "node %s: makes %d buckets available again", r.Node, r.Buckets)
		case r.Recovered > 0:
			say(true, "recover", "node %s: makes %d buckets available again; %d more also need other nodes", r.Node, r.Recovered, r.Buckets-r.Recovered)
		default:
			say(true, "recover", "node %s: %d buckets need it and other nodes", r.Node, r.Buckets)
		}
	}
	say(len(s.Recoveries) > 0, "next step", "restart these nodes with their data; %s", s.ifUnrecoverable())
	say(s.LostBuckets > 0, "LOST", "%d buckets have no quorum even if all nodes return: too many of their replicas lost their data", s.LostBuckets)
	say(s.LostBuckets > 0, "next step", "%s", s.lostNext())
	if h := s.UnderReplicated; h != nil && h.Buckets > s.LostBuckets {
		say(true, "REPLICAS LOST", "%d buckets are under-replicated because a replica lost its data", h.Buckets)
		say(true, "next step", "%s", h.Remedy)
	}
	say(len(s.Unreachable) > 0, "down", "%s", strings.Join(s.Unreachable, ", "))
	for _, id := range s.HandoffPending {
		say(true, "waiting for", "node %s: its buckets have moved, but it may store the only copy of some writes to always-writable "+
			"keys. %s", id, s.owingNext(id))
	}
	say(true, "tolerates", "%s", s.failures())
	if g := s.GrowingWrites; g != nil {
		word := strings.Join(s.Full, ", ")
		say(g.WithoutQuorum > 0, "FULL", "%s: %d of %d buckets reject new data until space is freed", word, g.WithoutQuorum, s.Buckets)
		say(g.WithoutQuorum == 0, "FULL", "%s: writes of new data tolerate %s", word, loss(g.Nodes, "node"))
	}
	if s.Writes.Zones != nil && s.Unavailable == 0 {
		say(true, "zones", "%s", s.zones())
	}
	for _, n := range s.Namespaces {
		say(true, "namespaces", "%s", n.say())
	}
	say(true, "restart", "%s", s.restart())
	say(true, "managers", "%s", s.Managers.say())
	say(s.Migrating > 0, "migrating", "%d of %d buckets are migrating to other replicas", s.Migrating, s.Buckets)
	return lines
}

// buckets says how many of the buckets something is the matter with, or of whose keys.
func (s *FaultTolerance) buckets(n int) string {
	if s.HasEventual {
		return fmt.Sprintf("strong keys of %d", n)
	}
	return strconv.Itoa(n)
}

// DescribeUnavailable says how many buckets cannot be read and written now.
func (s *FaultTolerance) DescribeUnavailable() string {
	return fmt.Sprintf("%s of %d buckets are unavailable", s.buckets(s.Unavailable), s.Buckets)
}

func (s *FaultTolerance) failures() string {
	writes, reads, what := s.Writes.Nodes, s.Reads.Nodes, "buckets"
	if s.HasEventual {
		what = "strong keys"
	}
	switch {
	case writes < 0 && reads < 0:
		return "no further failures: some " + what + " cannot be read or written"
	case writes < 0:
		return "reads tolerate " + loss(reads, "node") + "; some " + what + " cannot be written"
	case reads < 0:
		return "writes tolerate " + loss(writes, "node") + "; some " + what + " cannot be read"
	case writes == 0 && reads == 0:
		return "0 node failures: if another node fails, some " + what + " become unavailable"
	case writes == reads:
		return loss(writes, "node") + " with all " + what + " still available"
	}
	return "writes tolerate " + loss(writes, "node") + ", reads " + loss(reads, "node")
}

// maxPrefixes is how many namespaces are named in a line.
const maxPrefixes = 4

func (n *NamespaceTolerance) say() string {
	names := slices.Clone(n.Prefixes[:min(len(n.Prefixes), maxPrefixes)])
	if names[0] == "" {
		names[0] = "keys without a namespace"
	}
	list := strings.Join(names, ", ")
	if more := len(n.Prefixes) - maxPrefixes; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	lives := "tolerates " + loss(n.Nodes, "node")
	switch {
	case n.Nodes < 0:
		return fmt.Sprintf("%s (%s): some keys are unavailable", list, n.Mode)
	case n.Nodes == 0:
		lives = "available, tolerates 0 node failures"
	}
	return fmt.Sprintf("%s (%s): %s; acknowledged writes survive %s", list, n.Mode, lives, loss(n.Disks, "disk"))
}

// loss says how many of a thing may fail.
func loss(n int, thing string) string {
	if n == 1 {
		return "1 " + thing + " failure"
	}
	return fmt.Sprintf("%d %s failures", n, thing)
}

func (s *FaultTolerance) zones() string {
	writes, reads := *s.Writes.Zones, *s.Reads.Zones
	needed := slices.Concat(s.Writes.CriticalZones, s.Reads.CriticalZones)
	slices.Sort(needed)
	needed = slices.Compact(needed)
	switch {
	case len(needed) == len(s.Zones):
		return fmt.Sprintf("tolerates 0 failures of %d zones", len(s.Zones))
	case len(needed) > 0:
		others := slices.DeleteFunc(slices.Clone(s.Zones), func(z string) bool { return slices.Contains(needed, z) })
		return fmt.Sprintf("cannot tolerate the failure of %s; tolerates the failure of any one of %s", strings.Join(needed, ", "), strings.Join(others, ", "))
	case writes == reads:
		return fmt.Sprintf("tolerates the failure of any %d of %d zones", writes, len(s.Zones))
	}
	return fmt.Sprintf("of %d zones, writes tolerate the failure of any %d and reads of any %d", len(s.Zones), writes, reads)
}

func (s *FaultTolerance) restart() string {
	switch {
	case len(s.Recoveries) > 0:
		return "not safe: first recover the nodes that are down"
	case s.Unavailable > 0:
		return "not safe: some buckets are LOST, and no returning node can recover them"
	case s.RestartSafe:
		return "safe, one node at a time"
	case len(s.CriticalNodes)+len(s.Unreachable) >= s.Nodes:
		return "not safe: every live node is needed for a quorum"
	case len(s.CriticalNodes) > 4:
		return fmt.Sprintf("not safe: %d nodes are each needed for a quorum", len(s.CriticalNodes))
	}
	return "not safe for " + strings.Join(s.CriticalNodes, ", ") + " (needed for a quorum); safe for the other nodes"
}

func (m *ManagerQuorum) say() string {
	of := fmt.Sprintf("%d of %d reachable", m.Alive, len(m.Nodes))
	switch {
	case m.Spare < 0:
		return of + ": the topology cannot change; reads and writes do not need the managers"
	case m.Spare == 0:
		return of + ": one more failure would block topology changes"
	}
	return fmt.Sprintf("%s; %d more can fail without blocking topology changes", of, m.Spare)
}

// listed names the first of some buckets.
func listed(buckets []int, all int) string {
	text := strings.Trim(fmt.Sprint(buckets), "[]")
	if all > len(buckets) {
		text += " …"
	}
	return text
}
