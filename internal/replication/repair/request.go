package repair

import (
	"fmt"
	"math/bits"
	"slices"
	"sync"
	"time"

	"unkai"
)

// Report is how far a repair that was asked for has come at one node, and what was
// found in the buckets that this node compares.
type Report struct {
	ID        uint64 `json:"id"`
	StartedAt int64  `json:"begun"` // milliseconds since 1970
	Running   bool   `json:"running"`
	// Buckets are those that it is about; nil: all.
	Buckets []unkai.Bucket `json:"buckets,omitempty"`
	// Equal are those found equal at all their replicas. Of them Busy were written to
	// whenever they were looked at: what differed was repaired.
	Equal      BucketSet           `json:"equal,omitempty"`
	Busy       BucketSet           `json:"busy,omitempty"`
	Unrepaired []UnrepairedBuckets `json:"unequal,omitempty"`
	Differed   BucketSet           `json:"differed,omitempty"` // at first
	Sent       int64               `json:"brought"`            // records taken over by who lacked them
	Rounds     int64               `json:"settled"`            // keys that needed a round
	Failed     int64               `json:"failed"`             // records that a store could not take over
	Bytes      int64               `json:"bytes"`              // exchanged
}

// UnrepairedBuckets are buckets that could not be found equal, and why not.
type UnrepairedBuckets struct {
	Reason  string    `json:"why"`
	Buckets BucketSet `json:"buckets"`
}

// BucketSet is a set of buckets, a bit for each.
type BucketSet []byte

// Add adds a bucket.
func (s *BucketSet) Add(b unkai.Bucket) {
	if at := int(b) / 8; at >= len(*s) {
		*s = append(*s, make(BucketSet, at+1-len(*s))...)
	}
	(*s)[b/8] |= 1 << (b % 8)
}

// Has reports whether a bucket is in it.
func (s BucketSet) Has(b unkai.Bucket) bool { return int(b)/8 < len(s) && s[b/8]&(1<<(b%8)) != 0 }

// Len is how many there are.
func (s BucketSet) Len() (n int) {
	for _, x := range s {
		n += bits.OnesCount8(x)
	}
	return n
}

const (
	// requestPause is how long a pass that was asked for comes after the one before.
	requestPause = 100 * time.Millisecond
	// lingers is for how long a node waits at least whether it has to compare buckets
	// in the place of another one, which was just found to be away.
	lingers = time.Second
	// maxRequests is how many repairs a node remembers, whether they run or have ended.
	maxRequests = 4
	// maxWhys is how many reasons a report tells apart.
	maxWhys = 16
	// maxTries is how often a bucket has to be looked at until leaves are repaired that
	// change all the time.
	maxTries = 3
)

// reason is why a bucket was not found equal.
type reason int

const (
	differs reason = iota // and was repaired: the next look will tell
	absent                // a replica is away
	foreign               // a replica is not in the bucket's epoch
	counting
	failing
)

// reasonTimeout is for how long each of them is borne.
var reasonTimeout = [...]time.Duration{
	differs: time.Minute, absent: time.Second, foreign: 10 * time.Second, counting: 10 * time.Minute, failing: 10 * time.Second,
}

// request is a repair that somebody has asked for.
type request struct {
	report Report
	began  time.Time
	open   []attempt // by bucket
}

// attempt is what is known of a bucket that was not found equal yet.
type attempt struct {
	open  bool
	tries int
	why   reason
	since time.Time // that it is why
}

// requests are those that are under way and the last ones that have ended.
type requests struct {
	mu  sync.Mutex
	all []*request
}

// StartRepair has buckets compared now, those of them that this node compares; nil: all.
// Its report is kept until some others have come after it. To ask for one that is
// there already does nothing.
func (r *Repairer) StartRepair(id uint64, buckets []unkai.Bucket) error {
	r.init()
	d := &request{
		report: Report{ID: id, StartedAt: r.Now(), Running: true, Buckets: buckets}, began: time.Now(), open: make([]attempt, len(r.verified)),
	}
	for i := range d.open {
		d.open[i].open = buckets == nil
	}
	for _, b := range buckets {
		if int(b) >= len(d.open) {
			return fmt.Errorf("there are only %d buckets", len(d.open))
		}
		d.open[b].open = true
	}
	s := &r.requests
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(s.all, func(d *request) bool { return d.report.ID == id }) {
		return nil
	}
	if len(s.all) == maxRequests {
		oldest := slices.IndexFunc(s.all, func(d *request) bool { return !d.report.Running })
		if oldest < 0 {
			return fmt.Errorf("%d repairs are already running", maxRequests)
		}
		s.all = slices.Delete(s.all, oldest, oldest+1)
	}
	s.all = append(s.all, d)
	r.wake.Notify()
	return nil
}

// Report is that of a repair; 0: of the last one. False: this node knows of none.
func (r *Repairer) Report(id uint64) (Report, bool) {
	s := &r.requests
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range slices.Backward(s.all) {
		if id == 0 || d.report.ID == id {
			a := d.report
			a.Equal, a.Busy, a.Differed, a.Unrepaired = slices.Clone(a.Equal), slices.Clone(a.Busy), slices.Clone(a.Differed), slices.Clone(a.Unrepaired)
			for i := range a.Unrepaired {
				a.Unrepaired[i].Buckets = slices.Clone(a.Unrepaired[i].Buckets)
			}
			return a, true
		}
	}
	return Report{}, false
}

// pending reports whether somebody waits for a repair.
func (s *requests) pending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.all, func(d *request) bool { return d.report.Running })
}

// wants reports whether somebody waits for a bucket, and whether it was looked at so
// often that what changes all the time has to be repaired too.
func (s *requests) wants(b unkai.Bucket) (wanted, thorough bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.all {
		if a := &d.open[b]; d.report.Running && a.open {
			wanted, thorough = true, thorough || a.tries >= maxTries
		}
	}
	return wanted, thorough
}

// note notes what a comparison has found.
func (s *requests) note(l *comparison, equal bool) {
	why, text := l.reason()
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.all {
		at := &d.open[l.bucket]
		if !d.report.Running || !at.open {
			continue
		}
		a := &d.report
		a.Sent, a.Rounds, a.Failed, a.Bytes = a.Sent+l.sent, a.Rounds+l.rounds, a.Failed+l.failed, a.Bytes+l.bytes
		if l.differ {
			a.Differed.Add(l.bucket)
		}
		if at.tries++; at.tries == 1 || why != at.why {
			at.why, at.since = why, now
		}
		switch busy := l.all && l.restless; {
		case equal || busy:
			at.open = false
			a.Equal.Add(l.bucket)
			if !equal {
				a.Busy.Add(l.bucket)
			}
		case now.Sub(at.since) >= reasonTimeout[why]:
			at.open = false
			a.unequal(l.bucket, text)
		}
	}
}

func (a *Report) unequal(b unkai.Bucket, why string) {
	at := slices.IndexFunc(a.Unrepaired, func(u UnrepairedBuckets) bool { return u.Reason == why })
	if at < 0 && len(a.Unrepaired) == maxWhys {
		at = maxWhys - 1
		a.Unrepaired[at].Reason = "several reasons"
	}
	if at < 0 {
		at = len(a.Unrepaired)
		a.Unrepaired = append(a.Unrepaired, UnrepairedBuckets{Reason: why})
	}
	a.Unrepaired[at].Buckets.Add(b)
}

// reason is why the replicas were not found equal, if they were not.
func (l *comparison) reason() (reason, string) {
	switch {
	case l.err != nil:
		return failing, fmt.Sprintf("the comparison failed: %v", l.err)
	case l.failed > 0:
		return failing, "a replica could not store records: its store is full or its copies are corrupt"
	case l.differ && !l.same:
		return differs, "the replicas still differ"
	}
	return l.why, l.absent
}

// lacks notes why a replica was not compared; the first reason counts.
func (l *comparison) lacks(why reason, id unkai.NodeID) {
	if !l.all {
		return
	}
	l.all, l.why = false, why
	switch {
	case id == 0:
		l.absent = "a replica was lost and has not been replaced yet"
	case why == absent:
		l.absent = fmt.Sprintf("node %v is unreachable", id)
	case why == counting:
		l.absent = fmt.Sprintf("node %v is still rebuilding its Merkle tree", id)
	default:
		l.absent = fmt.Sprintf("node %v did not respond for the bucket's current epoch", id)
	}
}

// review ends the requests about which this node can do nothing more.
func (r *Repairer) review() {
	top := r.Topology()
	s := &r.requests
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.all {
		if !d.report.Running || time.Since(d.began) < lingers {
			continue
		}
		d.report.Running = false
		for b := range d.open {
			if d.open[b].open && r.leads(top.Route(unkai.Bucket(b))) {
				d.report.Running = true
				break
			}
		}
	}
}
