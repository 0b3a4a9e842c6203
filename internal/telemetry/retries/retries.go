// Package retries finds the errors that a background loop keeps retrying without success.
package retries

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/telemetry/failures"
)

// Task is the work of a background loop.
type Task struct {
	// Name is stable, because it is a label of a metric.
	Name string
	// Action completes the phrase "failed to".
	Action string
	// neverGivesUp marks a loop that always tries again, although it may pause for longer than
	// abandonedAfter. Only a success ends its failure.
	neverGivesUp bool
}

// The tasks whose errors are retried.
var (
	Repair       = Task{Name: "repair", Action: "repair a bucket"}
	TreeRebuild  = Task{Name: "tree_rebuild", Action: "rebuild a bucket's Merkle tree"}
	Migration    = Task{Name: "migration", Action: "send a bucket to its new replicas"}
	BucketDrop   = Task{Name: "bucket_drop", Action: "drop a bucket that has moved to other nodes"}
	Sweep        = Task{Name: "sweep", Action: "remove expired keys and tombstones"}
	Scrub        = Task{Name: "scrub", Action: "scrub the store", neverGivesUp: true}
	HintStore    = Task{Name: "hint_store", Action: "open or repair the hint store"}
	Handoff      = Task{Name: "handoff", Action: "hand off hints to reachable replicas"}
	Indexes      = Task{Name: "indexes", Action: "maintain the secondary indexes"}
	Eviction     = Task{Name: "eviction", Action: "search for keys to evict"}
	Jobs         = Task{Name: "jobs", Action: "commit a topology change"}
	Subscription = Task{Name: "topology", Action: "fetch the topology"}
	AuditEvents  = Task{Name: "audit", Action: "send audit events to a node"}
	InitialUsers = Task{Name: "initial_users", Action: "apply --initial-users to the cluster"}
	DelayedFlush = Task{Name: "delayed_flush", Action: "commit a scheduled flush_all"}
)

const (
	// PersistsAfter is how long a task must keep failing before it is reported. It outlasts a restart
	// of a peer.
	PersistsAfter = 30 * time.Second
	// abandonedAfter is how long a failure stays without another attempt. The loop has then given up
	// the work, for example because the bucket has moved.
	abandonedAfter = 2 * time.Minute
	// maxFailures limits the failures that a Tracker holds. It ignores further ones.
	maxFailures = 4096
)

// Tracker holds the failures of a node's or gateway's background loops. The zero value is ready for concurrent
// use, and a nil Tracker records nothing.
type Tracker struct {
	mu       sync.Mutex
	failures map[work]failure // Guarded by mu
}

// work is a task on one subject, such as a bucket. Success on one subject says nothing about another.
type work struct {
	task    Task
	subject int
}

// failure is a series of failed attempts without a success in between.
type failure struct {
	first, last time.Time
	err         error // Of the last attempt
}

// isAbandoned reports whether the loop has given up the work.
func (f failure) isAbandoned(task Task) bool {
	return !task.neverGivesUp && time.Since(f.last) >= abandonedAfter
}

// Record records the result of one attempt at a task. subject is a bucket, or 0 if the task has no parts.
// It ignores an attempt that was canceled.
func (t *Tracker) Record(task Task, subject int, err error) {
	if t == nil || errors.Is(err, context.Canceled) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	key, now := work{task, subject}, time.Now()
	f, isKnown := t.failures[key]
	switch {
	case err == nil:
		delete(t.failures, key)
	case isKnown && !f.isAbandoned(task):
		t.failures[key] = failure{f.first, now, err}
	case isKnown || len(t.failures) < maxFailures:
		if t.failures == nil {
			t.failures = map[work]failure{}
		}
		t.failures[key] = failure{now, now, err}
	}
}

// Retain ends the failures of a task on the subjects that no longer need it.
func (t *Tracker) Retain(task Task, isNeeded func(subject int) bool) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failures, func(w work, _ failure) bool { return w.task == task && !isNeeded(w.subject) })
}

// Failure is a task that keeps failing.
type Failure struct {
	Task  Task
	Since time.Time
	Err   error // The latest error on the subject that has failed longest
}

// Describe returns a sentence whose subject is the process. It quotes no key.
func (f Failure) Describe() string {
	cause := failures.HideQuoted(f.Err.Error())
	return fmt.Sprintf("it has failed to %s for %v: %s", f.Task.Action, time.Since(f.Since).Round(time.Second), cause)
}

// ListPersistent returns the tasks that have failed for PersistsAfter without a success, sorted by name.
func (t *Tracker) ListPersistent() []Failure {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failures, func(w work, f failure) bool { return f.isAbandoned(w.task) })
	var persistent []work
	for key, f := range t.failures {
		if f.last.Sub(f.first) >= PersistsAfter {
			persistent = append(persistent, key)
		}
	}
	slices.SortFunc(persistent, func(a, b work) int {
		return cmp.Or(
			cmp.Compare(a.task.Name, b.task.Name),
			t.failures[a].first.Compare(t.failures[b].first),
			cmp.Compare(a.subject, b.subject))
	})
	var out []Failure
	for _, key := range slices.CompactFunc(persistent, func(a, b work) bool { return a.task == b.task }) {
		out = append(out, Failure{key.task, t.failures[key].first, t.failures[key].err})
	}
	return out
}
