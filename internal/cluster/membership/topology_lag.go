package membership

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
)

// maxTopologyLag is how long a node may take to install a topology that a peer has reported.
// Every node lags briefly after each change, which must not count as an impairment.
const maxTopologyLag = 5 * time.Second

// topologyLag detects that this node does not follow the topology. It does so at once if the node fails to
// save a committed topology. For any other cause, peers must have reported a newer one for maxTopologyLag.
// The zero value is ready for use.
type topologyLag struct {
	// behindAt is the epoch at which the node is stuck, or 0. Requests read it without the lock.
	behindAt atomic.Uint32

	mu          sync.Mutex
	epoch       kv.Epoch  // This node's epoch; the fields below apply only while it is current
	first, last time.Time // When peers have reported a newer epoch
	err         error     // Why the last fetch or save has failed
	isUnsaved   bool      // A committed topology could not be saved
}

// isBehind reports whether the node is stuck at its current epoch. Such a node is not ready to serve.
func (l *topologyLag) isBehind(current kv.Epoch) bool {
	at := l.behindAt.Load()
	return at != 0 && at == uint32(current)
}

// update calls change with the state for the current epoch. It reports whether the node has just
// fallen behind.
func (l *topologyLag) update(current kv.Epoch, change func()) (hasFallenBehind bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if current < l.epoch {
		return false
	}
	if current > l.epoch {
		l.epoch = current
		l.err = nil
		l.isUnsaved = false
		l.first, l.last = time.Time{}, time.Time{}
	}
	if time.Since(l.last) > maxTopologyLag { // No reachable peer has a newer topology to fetch
		l.first, l.last = time.Time{}, time.Time{}
	}
	change()
	if !l.isUnsaved && l.last.Sub(l.first) < maxTopologyLag {
		l.behindAt.Store(0)
		return false
	}
	return l.behindAt.Swap(uint32(current)) != uint32(current)
}

func (l *topologyLag) recordNewerEpoch(current kv.Epoch) (hasFallenBehind bool) {
	return l.update(current, func() {
		l.last = time.Now()
		if l.first.IsZero() {
			l.first = l.last
		}
	})
}

func (l *topologyLag) recordFailedFetch(current kv.Epoch, err error) {
	l.update(current, func() {
		if !l.isUnsaved {
			l.err = err
		}
	})
}

func (l *topologyLag) recordFailedSave(current kv.Epoch, err error) {
	l.update(current, func() { l.err, l.isUnsaved = err, true })
}

// expireReports ends a lag of which no peer reports any more.
func (l *topologyLag) expireReports(current kv.Epoch) { l.update(current, func() {}) }

// describe returns why the node is behind, or nil.
func (l *topologyLag) describe() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.behindAt.Load() == 0:
		return nil
	case l.err == nil:
		return fmt.Errorf("it cannot follow the topology and is stuck at epoch %d", l.epoch)
	}
	return fmt.Errorf("it cannot follow the topology: %w", l.err)
}
