package embed

import (
	"context"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// noNetwork is the peer.Network of a node without a peer port. Every other node is unreachable.
type noNetwork struct{ self kv.NodeID }

func (noNetwork) Handle(peer.Kind, peer.Handler) {}

func (noNetwork) WatchLiveness(func()) {}

func (noNetwork) SetAddr(kv.NodeID, string) {}

func (noNetwork) Call(_ kv.NodeID, c *peer.Call) {
	c.Reply, c.Err = c.Reply[:0], peer.ErrUnreachable
	c.Done.CallDone(c)
}

func (n noNetwork) IsAlive(id kv.NodeID) bool { return id == n.self }

// BootID may be constant, because no other node observes a restart.
func (n noNetwork) BootID(id kv.NodeID) uint64 {
	if id == n.self {
		return 1
	}
	return 0
}

func (noNetwork) RoundTrip(kv.NodeID) time.Duration { return 0 }

func (noNetwork) MinRoundTrip(kv.NodeID) time.Duration { return 0 }

func (noNetwork) Silence(kv.NodeID) (time.Duration, bool) { return 0, false }

func (noNetwork) Discover(context.Context, string) (kv.NodeID, error) {
	return 0, peer.ErrUnreachable
}
