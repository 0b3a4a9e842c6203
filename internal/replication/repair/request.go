package repair

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file tracks the repairs that an operator requests with "unkai repair". A request does no work itself. It
// makes the passes run more often, and collects their results until each of its buckets is equal on all replicas or
// has timed out.

// Report is one node's progress in a requested repair. It covers the buckets that the node leads.
type Report struct {
	ID        uint64 `json:"id"`
	StartedAt int64  `json:"begun"` // Unix time in milliseconds
	Running   bool   `json:"running"`
	// Buckets lists the requested buckets; nil means all.
	Buckets []kv.Bucket `json:"buckets,omitempty"`
	// Equal holds the buckets found equal on all replicas. Busy is the subset that was being
	// written to at every comparison; its differences were repaired.
	Equal      topology.BucketSet  `json:"equal,omitempty"`
	Busy       topology.BucketSet  `json:"busy,omitempty"`
	Unrepaired []UnrepairedBuckets `json:"unequal,omitempty"`
	Differed   topology.BucketSet  `json:"differed,omitempty"` // buckets whose roots differed
	Sent       int64               `json:"brought"`            // records installed on replicas that lacked them
	Rounds     int64               `json:"settled"`            // keys that needed a round
	Failed     int64               `json:"failed"`             // records that a store failed to install
	Bytes      int64               `json:"bytes"`              // bytes exchanged
	// Corrupt holds the requested buckets in which this node has unreadable records, whether or not
	// it leads them. Merkle trees omit such records, so equal trees do not show that they are intact.
	Corrupt topology.BucketSet `json:"corrupt,omitempty"`
}

// UnrepairedBuckets lists the buckets that could not be verified for the same reason.
type UnrepairedBuckets struct {
	Reason  string             `json:"why"`
	Buckets topology.BucketSet `json:"buckets"`
}

const (
	// requestPause is the pause between passes while a requested repair is running.
	// It is far below passInterval, because an operator is waiting.
	requestPause = passInterval / 10
	// minRequestDuration keeps a repair open in case this node becomes the leader of buckets whose
	// leader has just gone down.
	minRequestDuration = time.Second
	// restoreTimeout is how long a repair waits for the next corrupt record to be restored.
	// Restoring one may need a new epoch of its bucket, so this exceeds the Restorer's shortest wait between two
	// requests for a new epoch.
	restoreTimeout = minRenewalBackoff + 5*time.Second
	// maxRequests limits the repairs that a node remembers, running or finished. A report stays in memory
	// until a newer repair replaces it.
	maxRequests = 4
	// maxReasons limits Report.Unrepaired. The last entry takes all further reasons.
	maxReasons = 16
	// thoroughAfterTries is the number of comparisons after which leaves that keep changing are
	// repaired too.
	// A bucket under constant writes could otherwise keep the repair from finishing.
	thoroughAfterTries = 3
)

// reason is why a comparison has not verified its bucket.
type reason int

const (
	reasonDiffers     reason = iota // it was repaired; the next comparison verifies it
	reasonUnreachable               // a replica is down or lost
	reasonWrongEpoch                // a replica did not respond for the bucket's epoch
	reasonRebuilding                // a replica has not built its Merkle tree
	reasonFailed                    // the session or an install failed
)

// reasonTimeout is how long each reason may persist before a bucket is reported as unrepaired.
// It is long where waiting helps, as for a tree that is being rebuilt, and short for a replica that is down.
var reasonTimeout = [...]time.Duration{
	reasonDiffers:     time.Minute,
	reasonUnreachable: time.Second,
	reasonWrongEpoch:  10 * time.Second,
	reasonRebuilding:  10 * time.Minute,
	reasonFailed:      10 * time.Second,
}

type repairRequest struct {
	report    Report
	startedAt time.Time
	buckets   []bucketProgress // by bucket
	// restored is the last value of Replica.Corrupt.RestoredCount, which changed at restoredAt.
	restored   int64
	restoredAt time.Time
}

type bucketProgress struct {
	pending bool // requested, and not yet reported as equal or unrepaired
	tries   int  // comparisons so far
	reason  reason
	since   time.Time // when the current reason first applied
}

type requestList struct {
	mu  sync.Mutex       // also guards the fields of the requests
	all []*repairRequest // oldest first
}

// StartRepair requests an immediate repair of those of the buckets that this node leads; nil means
// all buckets. The report is kept until newer repairs replace it. Repeating an ID has no effect.
func (r *Repairer) StartRepair(id uint64, buckets []kv.Bucket) error {
	r.init()
	req := &repairRequest{
		report:    Report{ID: id, StartedAt: r.Now(), Running: true, Buckets: buckets},
		startedAt: time.Now(),
		buckets:   make([]bucketProgress, len(r.verified)),
	}
	for i := range req.buckets {
		req.buckets[i].pending = buckets == nil
	}
	for _, b := range buckets {
		if int(b) >= len(req.buckets) {
			return fmt.Errorf("there are only %d buckets", len(req.buckets))
		}
		req.buckets[b].pending = true
	}
	s := &r.requests
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(s.all, func(req *repairRequest) bool { return req.report.ID == id }) {
		return nil
	}
	if len(s.all) == maxRequests {
		oldest := slices.IndexFunc(s.all, func(req *repairRequest) bool { return !req.report.Running })
		if oldest < 0 {
			return fmt.Errorf("%d repairs are already running", maxRequests)
		}
		s.all = slices.Delete(s.all, oldest, oldest+1)
	}
	s.all = append(s.all, req)
	r.wake.Notify()
	return nil
}

// Report returns a copy of a repair's report, or of the latest one if id is 0. It returns false if
// this node has no such repair.
func (r *Repairer) Report(id uint64) (Report, bool) {
	s := &r.requests
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, req := range slices.Backward(s.all) {
		if id == 0 || req.report.ID == id {
			report := req.report
			report.Equal = slices.Clone(report.Equal)
			report.Busy = slices.Clone(report.Busy)
			report.Differed = slices.Clone(report.Differed)
			report.Unrepaired = slices.Clone(report.Unrepaired)
			for i := range report.Unrepaired {
				report.Unrepaired[i].Buckets = slices.Clone(report.Unrepaired[i].Buckets)
			}
			return report, true
		}
	}
	return Report{}, false
}

func (s *requestList) hasRunning() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.all, func(req *repairRequest) bool { return req.report.Running })
}

// isRequested reports whether a running repair waits for a bucket, and whether the bucket has been
// compared thoroughAfterTries times.
func (s *requestList) isRequested(b kv.Bucket) (requested, thorough bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, req := range s.all {
		if progress := &req.buckets[b]; req.report.Running && progress.pending {
			requested = true
			thorough = thorough || progress.tries >= thoroughAfterTries
		}
	}
	return requested, thorough
}

// recordComparison updates the running repairs that wait for the compared bucket.
func (s *requestList) recordComparison(c *comparison, equal bool) {
	cause, text := c.unverifiedReason()
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, req := range s.all {
		progress := &req.buckets[c.bucket]
		if !req.report.Running || !progress.pending {
			continue
		}
		report := &req.report
		report.Sent += c.sent
		report.Rounds += c.rounds
		report.Failed += c.failed
		report.Bytes += c.bytes
		if c.rootsDiffer {
			report.Differed.Add(c.bucket)
		}
		progress.tries++
		if progress.tries == 1 || cause != progress.reason {
			progress.reason, progress.since = cause, now
		}
		switch busy := c.complete && c.onlyBusy; {
		case equal || busy:
			progress.pending = false
			report.Equal.Add(c.bucket)
			if !equal {
				report.Busy.Add(c.bucket)
			}
		case now.Sub(progress.since) >= reasonTimeout[cause]:
			progress.pending = false
			report.addUnrepaired(c.bucket, text)
		}
	}
}

func (r *Report) addUnrepaired(b kv.Bucket, cause string) {
	at := slices.IndexFunc(r.Unrepaired, func(u UnrepairedBuckets) bool { return u.Reason == cause })
	if at < 0 && len(r.Unrepaired) == maxReasons {
		at = maxReasons - 1
		r.Unrepaired[at].Reason = "several reasons"
	}
	if at < 0 {
		at = len(r.Unrepaired)
		r.Unrepaired = append(r.Unrepaired, UnrepairedBuckets{Reason: cause})
	}
	r.Unrepaired[at].Buckets.Add(b)
}

// unverifiedReason returns why the bucket was not verified, with a message for the report.
func (c *comparison) unverifiedReason() (reason, string) {
	switch {
	case c.err != nil:
		return reasonFailed, fmt.Sprintf("the comparison failed: %v", c.err)
	case c.failed > 0:
		return reasonFailed, "a replica could not store records: its store is full or its copies are corrupt"
	case c.rootsDiffer && !c.provedEqual:
		return reasonDiffers, "the replicas still differ"
	}
	return c.skipReason, c.skipMessage
}

// markIncomplete records why a replica was not compared. Only the first reason is kept.
func (c *comparison) markIncomplete(cause reason, id kv.NodeID) {
	if cause != reasonUnreachable {
		c.missedReachable = true
	}
	if !c.complete {
		return
	}
	c.complete, c.skipReason = false, cause
	switch {
	case id == 0:
		c.skipMessage = "a replica was lost and has not been replaced yet"
	case cause == reasonUnreachable:
		c.skipMessage = fmt.Sprintf("node %v is unreachable", id)
	case cause == reasonRebuilding:
		c.skipMessage = fmt.Sprintf("node %v is still rebuilding its Merkle tree", id)
	default:
		c.skipMessage = fmt.Sprintf("node %v did not respond for the bucket's current epoch", id)
	}
}

// recordCorruption updates the report with this node's corrupt buckets. It reports whether the repair
// should wait for them to be restored.
func (req *repairRequest) recordCorruption(corrupt []kv.Bucket, restored int64) bool {
	req.report.Corrupt = nil // earlier copies of the report share the old set
	for _, b := range corrupt {
		if req.report.Buckets == nil || slices.Contains(req.report.Buckets, b) {
			req.report.Corrupt.Add(b)
		}
	}
	if req.restoredAt.IsZero() || restored != req.restored {
		req.restored, req.restoredAt = restored, time.Now()
	}
	return req.report.Corrupt != nil && time.Since(req.restoredAt) < restoreTimeout
}

// finishRequests ends the repairs that wait neither for a bucket that this node leads nor for its
// corrupt records.
func (r *Repairer) finishRequests() {
	s := &r.requests
	if !s.hasRunning() {
		return
	}
	top, corrupt := r.View(), r.Replica.CorruptBuckets()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, req := range s.all {
		if !req.report.Running || time.Since(req.startedAt) < minRequestDuration {
			continue
		}
		req.report.Running = req.recordCorruption(corrupt, r.Replica.Corrupt.RestoredCount())
		for b := range req.buckets {
			if req.buckets[b].pending && r.findRole(top, top.Route(kv.Bucket(b)), true) == roleLeader {
				req.report.Running = true
				break
			}
		}
	}
}
