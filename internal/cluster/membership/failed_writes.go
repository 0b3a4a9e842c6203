package membership

import (
	"maps"
	"slices"
	"sync"
)

// The values of api.Finding.Task that this package reports.
const (
	taskTopology      = "topology"
	taskVotes         = "votes"
	taskDataDirectory = "data_directory"
)

// failedWrites holds the writes to the data directory that have failed, until a retry succeeds. The zero
// value is empty.
type failedWrites struct {
	mu     sync.Mutex
	byTask map[string]*failedWrite
}

type failedWrite struct {
	err   error
	retry func() error
}

// record reports whether the task has just started to fail.
func (f *failedWrites) record(task string, err error, retry func() error) (isNew bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byTask == nil {
		f.byTask = map[string]*failedWrite{}
	}
	isNew = f.byTask[task] == nil
	f.byTask[task] = &failedWrite{err, retry}
	return isNew
}

func (f *failedWrites) list() map[string]*failedWrite {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.byTask)
}

// retryAll repeats each write once.
func (f *failedWrites) retryAll() {
	writes := f.list()
	for _, task := range slices.Sorted(maps.Keys(writes)) {
		if writes[task].retry() != nil {
			continue
		}
		f.mu.Lock()
		if f.byTask[task] == writes[task] { // Otherwise a later write has failed during the retry
			delete(f.byTask, task)
		}
		f.mu.Unlock()
	}
}

// ReportFailedWrite reports this node as at risk until retry succeeds. The node calls retry about once
// per second. task names the file.
func (e *env) ReportFailedWrite(task string, err error, retry func() error) {
	if e.failedWrites.record(task, err, retry) {
		e.beatNow.Notify()
	}
}
