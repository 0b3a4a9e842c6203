package peer

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// Duplicate describes two processes that use the same node ID, because one runs on a copy of the other's
// data directory. The process that has connected first keeps the ID.
//
// The other one would get the ID at the first one's next restart, and replace that node's data with its own. It
// therefore withdraws: it completes no further handshake, but keeps dialing, so that the members still report it.
type Duplicate struct {
	Node kv.NodeID
	// Accepted and Rejected are the peer addresses of the processes.
	Accepted, Rejected string
}

const (
	// duplicatePeriod is how long the rejections must continue. A restarted node is rejected for a
	// shorter time, until its old connections have closed. A rejected process redials several times in this period.
	duplicatePeriod = 4 * time.Second
	// A rejected process looks for the other one after twinCheckDelay, and so has withdrawn when it is reported. After
	// maxRejectedPeriod it withdraws without a response, because no connection outlives its process for that long.
	twinCheckDelay    = duplicatePeriod / 2
	maxRejectedPeriod = 30 * time.Second
	// maxDuplicates limits Transport.duplicates. Further pairs are rejected but not reported.
	maxDuplicates = 16
)

var errWithdrawn = errors.New("this process has withdrawn, because another one uses its ID")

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
	if accepted == "" || dialer.class.isGateway() {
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

// onRejectedAsDuplicate is called when a node has rejected this process in favor of the one at the address accepted.
func (t *Transport) onRejectedAsDuplicate(accepted string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.ownRejections.hasEnded() {
		t.ownRejections.first = now
	}
	t.ownRejections.last = now
	rejectedFor := now.Sub(t.ownRejections.first)
	if rejectedFor < twinCheckDelay || t.isCheckingTwin || t.closed {
		return
	}
	t.isCheckingTwin = true
	t.wg.Go(func() {
		if t.mustYield() && (rejectedFor >= maxRejectedPeriod || t.hasTwinAt(accepted)) {
			t.withdraw(accepted)
			return
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.isCheckingTwin = false
	})
}

// mustYield reports whether this process has lost the ID to the other one. That is so if it is connected to no node.
// Each of the two processes may be connected to some nodes, however. This one then yields only if it has been shown
// to run on an old copy of the data (package positions).
func (t *Transport) mustYield() bool {
	if tracker := t.tracker(); tracker != nil && tracker.IsOldCopy() {
		return true
	}
	for id := range *t.peers.Load() {
		if t.liveConn(id) != nil {
			return false
		}
	}
	return true
}

// hasTwinAt reports whether another process with this node's ID runs at addr. A rejection does not prove that, because
// a restarted node is rejected in favor of its predecessor.
func (t *Transport) hasTwinAt(addr string) bool {
	c, err := t.dial(t.ctx, addr, classDiscover, 0)
	if err == nil {
		_ = c.Close() // The handshake is complete
	}
	return errors.Is(err, errDuplicateID)
}

func (t *Transport) withdraw(accepted string) {
	t.hasWithdrawn.Store(true)
	t.Reconnect(slices.Collect(maps.Keys(*t.peers.Load())))
	if t.cfg.OnWithdraw != nil {
		t.cfg.OnWithdraw(accepted)
	}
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
