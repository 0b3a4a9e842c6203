package recovery

import "unkai/internal/store/datadir"

// An operator passes --restored to declare that a data directory is a snapshot. The node then merges its store
// with those of the other restored nodes in a recovery (snapshots.go). A forgotten flag would repeat that at
// every start.

// restoredRun identifies the files and the address with which a node has served.
type restoredRun struct {
	Stamp   string `json:"stamp"` // See datadir.Directory.Stamp; copying the files changes it
	Address string `json:"address"`
	Stopped bool   `json:"stopped,omitempty"` // The run ended with a graceful shutdown
}

// RestoredFlag recognizes a --restored that has stayed in a node's configuration. Set all fields.
//
// After a graceful shutdown, the node ignores such a flag. After a crash, its directory looks like a
// volume snapshot of the running node. The node then runs a recovery. Its directory counts as a snapshot there,
// unless all restoring nodes are unchanged and no node knows a later state of any of them
// (disaster.Request.Unchanged).
type RestoredFlag struct {
	Journal *Journal
	Dir     *datadir.Directory
	Address string // A copy for staging has another one
	IsSet   bool
}

// IsUnchanged reports whether the node last served with the flag, on these files and at this address.
func (f RestoredFlag) IsUnchanged() bool {
	last := f.Journal.load().RestoredRun
	if !f.IsSet || last.Address != f.Address {
		return false
	}
	stamp, err := f.Dir.Stamp()
	return err == nil && stamp == last.Stamp
}

// IsLeftOver reports whether the node must ignore the flag.
func (f RestoredFlag) IsLeftOver() bool {
	return f.IsUnchanged() && f.Journal.load().RestoredRun.Stopped
}

// RecordStart must be called before the node serves.
func (f RestoredFlag) RecordStart() error { return f.recordRun(false) }

// RecordStop must be called after a graceful shutdown has closed the store.
func (f RestoredFlag) RecordStop() error { return f.recordRun(true) }

func (f RestoredFlag) recordRun(stopped bool) error {
	var run restoredRun
	if f.IsSet {
		stamp, err := f.Dir.RenewStamp()
		if err != nil {
			return err
		}
		run = restoredRun{Stamp: stamp, Address: f.Address, Stopped: stopped}
	}
	return f.Journal.update(func(s *state) bool {
		changed := s.RestoredRun != run
		s.RestoredRun = run
		return changed && !s.Fenced // Fenced means that the cluster was recovered without this node.
	})
}
