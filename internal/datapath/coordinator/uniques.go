package coordinator

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// IsGeneratedCAS reports whether a coordinator may have generated a CAS unique. A unique that a client chose
// does not identify a value, because the client may reuse it after later changes.
//
// A generated unique is a ballot. Ballots start at kv.Stride, and the topology has assigned the seats from 1 to
// MaxSeat.
func IsGeneratedCAS(top *topology.View, unique uint64) bool {
	b := kv.Ballot(unique)
	return b.Counter() >= kv.Stride && b.Seat() != 0 && b.Seat() <= top.MaxSeat
}
