package api

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// Survival is what the cluster does and survives at this moment, as far as the
// node that tells it sees the others.
type Survival struct {
	// Mixed says that there are always writable keys, too: of them Namespaces tells, and all else
	// is said of strong keys.
	Mixed  bool      `json:"mixed,omitempty"`
	Writes Tolerance `json:"writes"`
	Reads  Tolerance `json:"reads"`
	// Zones that have a name, and nodes that answer.
	Zones []string `json:"zones,omitempty"`
	// Away are the nodes that do not answer.
	Away  []string `json:"away"`
	Nodes int      `json:"nodes"` // with those
	// Full are the nodes whose stores refuse growth, and Growth what writes that make
	// data grow survive, for which they count as away; both only when there are such.
	Full   []string   `json:"full,omitempty"`
	Growth *Tolerance `json:"growth,omitempty"`
	// Back are those of them that would help buckets without a quorum, and Lost is
	// how many of these buckets have none even when all nodes are back.
	Back []Return `json:"back,omitempty"`
	Lost int      `json:"lost"`
	// Owing are nodes that do not answer and whose buckets others hold. Changes of always writable
	// keys that nobody else has are waited for.
	Owing []string `json:"owing,omitempty"`
	// Holes are buckets with a replica that was lost; null: there are none.
	Holes *Holes `json:"holes,omitempty"`
	// Needed are the nodes without which some bucket cannot be written or read.
	// Any other may be restarted.
	Needed []string `json:"needed"`
	// Restart says whether any node, one after the other, may be restarted now.
	Restart  bool     `json:"restart_safe"`
	Managers Managers `json:"managers"`
	Buckets  int      `json:"buckets"`
	// Unavailable is how many cannot be written, or not be read, now.
	Unavailable int `json:"unavailable"`
	Moving      int `json:"moving"` // on their way to other replicas
	// Namespaces with another R and W than the cluster survive other things.
	Namespaces []NamespaceTolerance `json:"namespaces,omitempty"`
}

// NamespaceTolerance is what the namespaces with one R and W survive.
type NamespaceTolerance struct {
	Prefixes []string `json:"prefixes"`
	Regime   string   `json:"regime"`
	// Nodes and Zones may fail, whichever they are, before some keys cannot be read and
	// written; -1: some cannot be now.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// Lost is how many nodes may lose what they hold before an acknowledged change can be lost.
	Lost int `json:"lost"`
}

// Tolerance is what one kind of operation survives.
type Tolerance struct {
	// Nodes is how many nodes may fail, whichever they are, before some bucket has
	// no quorum; -1: some has none now. Zones is the same for whole zones.
	Nodes int  `json:"nodes"`
	Zones *int `json:"zones,omitempty"`
	// NeededZones are those whose failure alone stops some bucket.
	NeededZones []string `json:"needed_zones,omitempty"`
	// Without is how many buckets have no quorum now; Buckets the first of them.
	Without int   `json:"without_quorum"`
	Buckets []int `json:"buckets,omitempty"`
}

// Return is what the return of a node would mean for buckets without a quorum.
type Return struct {
	Node    string `json:"node"`
	Buckets int    `json:"buckets"` // that miss it
	Enough  int    `json:"enough"`  // that need nobody else
}

// Managers are who decides the topology.
type Managers struct {
	Nodes []string `json:"nodes"`
	Alive int      `json:"alive"`
	// Spare is how many of them may fail before the topology cannot be changed;
	// below 0: it cannot be now.
	Spare int `json:"spare"`
}

// maxNamed is how many buckets without a quorum are named.
const maxNamed = 16

// NewSurvival gives what a topology survives its public names.
func NewSurvival(top *topology.Topology, alive, full func(unkai.NodeID) bool) *Survival {
	h := top.Health(alive)
	s := &Survival{
		Mixed: top.Mixed(), Writes: tolerance(&h, &h.Writes), Reads: tolerance(&h, &h.Reads), Zones: h.Zones, Lost: h.Lost,
		Unavailable: h.Unavailable(), Nodes: len(top.Nodes), Away: []string{}, Needed: names(h.Needed), Buckets: top.Buckets, Moving: top.Moving(),
		Managers: Managers{Nodes: names(top.Managers), Alive: h.ManagersAlive, Spare: h.ManagersSpare},
	}
	for _, n := range top.Nodes {
		if !alive(n.ID) {
			s.Away = append(s.Away, n.ID.String())
		} else if full(n.ID) {
			s.Full = append(s.Full, n.ID.String())
		}
	}
	if len(s.Full) > 0 {
		g := top.Health(func(id unkai.NodeID) bool { return alive(id) && !full(id) })
		growth := tolerance(&g, &g.Writes)
		s.Growth = &growth
		if growth.Without == 0 {
			s.Needed = names(g.Needed)
		}
	}
	for _, id := range top.Owing() {
		if !alive(id) {
			s.Owing = append(s.Owing, id.String())
		}
	}
	s.Holes = newHoles(top, alive)
	for _, n := range top.NamespaceTolerances(alive) {
		out := NamespaceTolerance{Regime: string(n.Regime), Nodes: n.Nodes, Lost: n.Lost}
		if len(h.Zones) > 0 {
			out.Zones = &n.Zones
		}
		for _, ns := range n.Namespaces {
			out.Prefixes = append(out.Prefixes, string(ns.Prefix))
		}
		s.Namespaces = append(s.Namespaces, out)
	}
	for _, r := range h.Back {
		s.Back = append(s.Back, Return{Node: r.Node.String(), Buckets: r.Buckets, Enough: r.Enough})
	}
	s.Restart = len(s.Needed) == 0 && s.Unavailable == 0
	return s
}

func tolerance(h *topology.Health, e *topology.Tolerance) Tolerance {
	out := Tolerance{Nodes: e.Nodes, NeededZones: e.NeededZones, Without: len(e.Without)}
	if len(h.Zones) > 0 {
		out.Zones = &e.Zones
	}
	for _, b := range e.Without[:min(len(e.Without), maxNamed)] {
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

// Worst is how many nodes may fail before some bucket cannot be written, or not be
// read; -1: one cannot be now.
func (s *Survival) Worst() int { return min(s.Writes.Nodes, s.Reads.Nodes) }

// Say is what the cluster survives, in plain words: a word, and what is to be
// said of it.
func (s *Survival) Say() (lines [][2]string) {
	say := func(when bool, word, format string, args ...any) {
		if when {
			lines = append(lines, [2]string{word, fmt.Sprintf(format, args...)})
		}
	}
	for _, e := range []struct {
		*Tolerance
		what string
	}{{&s.Writes, "written"}, {&s.Reads, "read"}} {
		say(e.Without > 0, "NO QUORUM", "%s of %d buckets cannot be %s: too few of their replicas are reachable (%s)", s.buckets(e.Without), s.Buckets, e.what, listed(e.Buckets, e.Without))
	}
	for _, r := range s.Back {
		switch {
		case r.Enough == r.Buckets:
			say(true, "recover", "node %s: makes %d buckets available again", r.Node, r.Buckets)
		case r.Enough > 0:
			say(true, "recover", "node %s: makes %d buckets available again; %d more also need other nodes", r.Node, r.Enough, r.Buckets-r.Enough)
		default:
			say(true, "recover", "node %s: %d buckets need it and other nodes", r.Node, r.Buckets)
		}
	}
	say(len(s.Back) > 0, "next step", "restart these nodes with their data; %s", s.ifUnrecoverable())
	say(s.Lost > 0, "LOST", "%d buckets have no quorum even if all nodes return: too many of their replicas lost their data", s.Lost)
	say(s.Lost > 0, "next step", "%s", s.lostNext())
	if h := s.Holes; h != nil && h.Buckets > s.Lost {
		say(true, "REPLICAS LOST", "%d buckets are under-replicated because a replica lost its data", h.Buckets)
		say(true, "next step", "%s", h.Remedy)
	}
	say(len(s.Away) > 0, "down", "%s", strings.Join(s.Away, ", "))
	for _, id := range s.Owing {
		say(true, "waiting for", "node %s: its buckets have moved, but it may store the only copy of some writes to always-writable "+
			"keys. %s", id, s.owingNext(id))
	}
	say(true, "tolerates", "%s", s.failures())
	if g := s.Growth; g != nil {
		word := strings.Join(s.Full, ", ")
		say(g.Without > 0, "FULL", "%s: %d of %d buckets reject new data until space is freed", word, g.Without, s.Buckets)
		say(g.Without == 0, "FULL", "%s: writes of new data tolerate %s", word, loss(g.Nodes, "node"))
	}
	if s.Writes.Zones != nil && s.Unavailable == 0 {
		say(true, "zones", "%s", s.zones())
	}
	for _, n := range s.Namespaces {
		say(true, "namespaces", "%s", n.say())
	}
	say(true, "restart", "%s", s.restart())
	say(true, "managers", "%s", s.Managers.say())
	say(s.Moving > 0, "migrating", "%d of %d buckets are migrating to other replicas", s.Moving, s.Buckets)
	return lines
}

// buckets says how many of the buckets something is the matter with, or of whose keys.
func (s *Survival) buckets(n int) string {
	if s.Mixed {
		return fmt.Sprintf("strong keys of %d", n)
	}
	return strconv.Itoa(n)
}

// Lacking says how many buckets cannot be read and written now.
func (s *Survival) Lacking() string {
	return fmt.Sprintf("%s of %d buckets are unavailable", s.buckets(s.Unavailable), s.Buckets)
}

func (s *Survival) failures() string {
	writes, reads, what := s.Writes.Nodes, s.Reads.Nodes, "buckets"
	if s.Mixed {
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
		return fmt.Sprintf("%s (%s): some keys are unavailable", list, n.Regime)
	case n.Nodes == 0:
		lives = "available, tolerates 0 node failures"
	}
	return fmt.Sprintf("%s (%s): %s; acknowledged writes survive %s", list, n.Regime, lives, loss(n.Lost, "disk"))
}

// loss says how many of a thing may fail.
func loss(n int, thing string) string {
	if n == 1 {
		return "1 " + thing + " failure"
	}
	return fmt.Sprintf("%d %s failures", n, thing)
}

func (s *Survival) zones() string {
	writes, reads := *s.Writes.Zones, *s.Reads.Zones
	needed := slices.Concat(s.Writes.NeededZones, s.Reads.NeededZones)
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

func (s *Survival) restart() string {
	switch {
	case len(s.Back) > 0:
		return "not safe: first recover the nodes that are down"
	case s.Unavailable > 0:
		return "not safe: some buckets are LOST, and no returning node can recover them"
	case s.Restart:
		return "safe, one node at a time"
	case len(s.Needed)+len(s.Away) >= s.Nodes:
		return "not safe: every live node is needed for a quorum"
	case len(s.Needed) > 4:
		return fmt.Sprintf("not safe: %d nodes are each needed for a quorum", len(s.Needed))
	}
	return "not safe for " + strings.Join(s.Needed, ", ") + " (needed for a quorum); safe for the other nodes"
}

func (m *Managers) say() string {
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
