package router

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/admission"
	"unkai/internal/peer"
)

// blockedCoordinator completes its batches once it is closed.
type blockedCoordinator chan struct{}

func (c blockedCoordinator) Do(b *kv.Batch) {
	<-c
	b.Reject(ErrStopped)
}

type rejectionCounter struct{ atomic.Int64 }

func (c *rejectionCounter) SendResponse(_ *peer.Request, _ []byte, rejected bool) {
	if rejected {
		c.Add(1)
	}
}

func TestSenderLeavesWorkersForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local := make(blockedCoordinator)
		s := NewServer(admission.New(admission.Config{}), local, func(*kv.Op) int { return 0 })
		defer s.Close()
		defer close(local)
		body := appendOp([]byte{wireVersion}, &kv.Op{Key: []byte("k"), Background: true}, false, 0)
		for i, want := range []int64{maxWorkers / 2, maxWorkers / 4} {
			var rejected rejectionCounter
			for range maxWorkers {
				s.Serve(peer.NewRequest(kv.NodeID(i+1), peer.MsgOperations, body, &rejected))
			}
			if got := maxWorkers - rejected.Load(); got != want {
				t.Errorf("sender %d got %d workers, want %d", i+1, got, want)
			}
		}
	})
}
