package embed

import (
	"context"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// noNetwork is the peer.Network of a node without a peer port. Every other node is unreachable.
type noNetwork struct{ self unkai.NodeID }

func (noNetwork) Handle(peer.Kind, peer.Handler) {}

func (noNetwork) WatchLiveness(func()) {}

func (noNetwork) SetAddr(unkai.NodeID, string) {}

func (noNetwork) Call(_ unkai.NodeID, c *peer.Call) {
	c.Reply, c.Err = c.Reply[:0], peer.ErrUnreachable
	c.Done.CallDone(c)
}

func (n noNetwork) IsAlive(id unkai.NodeID) bool { return id == n.self }

// BootID may be constant, because no other node observes a restart.
func (n noNetwork) BootID(id unkai.NodeID) uint64 {
	if id == n.self {
		return 1
	}
	return 0
}

func (noNetwork) RoundTrip(unkai.NodeID) time.Duration { return 0 }

func (noNetwork) MinRoundTrip(unkai.NodeID) time.Duration { return 0 }

func (noNetwork) Silence(unkai.NodeID) (time.Duration, bool) { return 0, false }

func (noNetwork) Discover(context.Context, string) (unkai.NodeID, error) {
	return 0, peer.ErrUnreachable
}
