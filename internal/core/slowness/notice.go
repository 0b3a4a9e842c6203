package slowness

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// A process measures only a few peers. It learns from notices which of the other nodes are slow, overloaded or
// failing. A notice travels in the Report of each health check, and expires unless its node repeats it.

const (
	// maxNotices is half of the largest cluster. If more nodes are slow, none is an outlier.
	// In a full table, a slow node replaces one that is not slow. Any other new node's notice is dropped.
	maxNotices = 128
	// noticeLifetime exceeds the time that the repetitions of a notice need to reach all nodes.
	noticeLifetime Millis = 5000
	// Each relay shortens a notice's life by relayCost, because its time in transit is unknown.
	relayCost Millis = 100
)

// Notice is the form in which health checks relay a notice.
type Notice struct {
	Finding
	Version
	TTL Millis
}

// Version orders the notices of one process.
type Version struct {
	BootID uint64
	Step   uint64 // How many times the process had called Detector.Step
}

type storedNotice struct {
	Finding
	Version
	expiresAt Millis
}

func (n storedNotice) toNotice(now Millis) Notice {
	return Notice{n.Finding, n.Version, n.expiresAt - now}
}

// noticeTable holds the latest notice of each node that is, or recently was, not healthy. It is
// sorted by node.
type noticeTable []storedNotice

func (t noticeTable) search(id kv.NodeID) (int, bool) {
	return slices.BinarySearchFunc(t, id, func(n storedNotice, id kv.NodeID) int { return cmp.Compare(n.Node, id) })
}

func (t noticeTable) lookUp(id kv.NodeID) Finding {
	if i, ok := t.search(id); ok {
		return t[i].Finding
	}
	return Finding{Node: id}
}

// add stores a notice unless it is outdated, and reports whether the node's finding has changed.
func (t *noticeTable) add(now Millis, n Notice) bool {
	next := storedNotice{n.Finding, n.Version, now + n.TTL}
	i, isKnown := t.search(n.Node)
	if isKnown {
		old := (*t)[i]
		isOutdated := n.BootID != 0 && n.BootID == old.BootID && n.Step <= old.Step
		// The entry of a recovered node rejects the older notices that are still being relayed. It is not renewed,
		// so that it expires.
		staysHealthy := n.isHealthy() && old.isHealthy()
		if isOutdated || staysHealthy {
			return false
		}
		(*t)[i] = next
		return n.Finding != old.Finding
	}
	if n.isHealthy() {
		return false
	}
	if len(*t) == maxNotices {
		victim := slices.IndexFunc(*t, func(n storedNotice) bool { return !n.IsSlow() })
		if victim < 0 || !n.IsSlow() {
			return false
		}
		*t = slices.Delete(*t, victim, victim+1)
		i, _ = t.search(n.Node)
	}
	*t = slices.Insert(*t, i, next)
	return true
}

// matches reports whether the version may belong to the given process. A boot ID of 0 is unknown.
func (v Version) matches(bootID uint64) bool {
	return v.BootID == bootID || v.BootID == 0 || bootID == 0
}

func (t noticeTable) listForRelay(now Millis) (out []Notice) {
	for _, n := range t {
		if relayed := n.toNotice(now + relayCost); relayed.TTL > 0 && n.BootID != 0 {
			out = append(out, relayed)
		}
	}
	return out
}
