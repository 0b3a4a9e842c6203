package peer

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"unkai"
)

// Duplicate describes two processes that use the same node ID, because one runs on a copy of the other's
// data directory. The process that has connected first keeps the ID.
type Duplicate struct {
	Node unkai.NodeID
	// Accepted and Rejected are the peer addresses of the processes.
	Accepted, Rejected string
}

const (
	// duplicatePeriod is how long the rejections must continue. A restarted node is rejected for a
	// shorter time, until its old connections have closed. A rejected process redials more often.
	duplicatePeriod = 4 * time.Second
	// maxDuplicates limits Transport.duplicates. Further pairs are rejected but not reported.
	maxDuplicates = 16
)

// rejections is a series of rejected handshakes.
type rejections struct{ first, last time.Time }

func (r rejections) hasEnded() bool { return time.Since(r.last) > duplicatePeriod }

// recordDuplicate records that a dialer was rejected because of its ID. It returns the address of the
// process that keeps the ID.
func (t *Transport) recordDuplicate(dialer *hello) (accepted string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if dialer.self == t.cfg.Self {
		accepted = t.cfg.Address
	} else if claim := t.claims[dialer.claimKey()]; claim != nil {
		accepted = claim.address
	}
	maps.DeleteFunc(t.duplicates, func(_ Duplicate, r rejections) bool { return r.hasEnded() })
	if accepted == "" || dialer.lane.isGateway() {
		return accepted
	}
	d, now := Duplicate{dialer.self, accepted, dialer.address}, time.Now()
	if r, isKnown := t.duplicates[d]; isKnown {
		t.duplicates[d] = rejections{r.first, now}
	} else if len(t.duplicates) < maxDuplicates {
		t.duplicates[d] = rejections{now, now}
	}
	return accepted
}

// Duplicates returns the node IDs that two running processes use.
func (t *Transport) Duplicates() (out []Duplicate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for d, r := range t.duplicates {
		if r.last.Sub(r.first) >= duplicatePeriod && !r.hasEnded() {
			out = append(out, d)
		}
	}
	slices.SortFunc(out, func(a, b Duplicate) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Rejected, b.Rejected))
	})
	return out
}
