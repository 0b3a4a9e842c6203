package gossip

import (
	"cmp"
	"math/bits"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Member is a node of the topology.
type Member struct {
	ID   kv.NodeID
	Zone string
}

// Ring lists the members in monitoring order. They are sorted by hash, with zones interleaved as
// evenly as their sizes allow, so that other zones monitor a zone's nodes where possible. Zones are interleaved
// within arcs of the ring, so a join changes only some members' neighbours.
type Ring []Member

// minArcSize is the lowest average number of members in an arc. The number of arcs is a power of two, and the upper
// bits of a member's hash select its arc.
const minArcSize = 64

// NewRing sorts members into monitoring order.
func NewRing(members []Member) Ring {
	type slot struct {
		Member
		hash     uint64
		position float64
	}
	type arcZone struct {
		arc  uint64
		zone string
	}
	zones := map[arcZone][]slot{}
	arcBits := max(0, bits.Len(uint(len(members)/minArcSize))-1)
	for _, m := range members {
		p := slot{Member: m, hash: wire.Mix64(uint64(m.ID))}
		key := arcZone{p.hash >> (64 - arcBits), m.Zone}
		zones[key] = append(zones[key], p)
	}
	all := make([]slot, 0, len(members))
	for key, zone := range zones {
		slices.SortFunc(zone, func(a, b slot) int { return cmp.Compare(a.hash, b.hash) })
		for i := range zone {
			zone[i].position = float64(key.arc) + (float64(i)+0.5)/float64(len(zone))
		}
		all = append(all, zone...)
	}
	slices.SortFunc(all, func(a, b slot) int {
		return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.hash, b.hash))
	})
	ring := make(Ring, len(all))
	for i, p := range all {
		ring[i] = p.Member
	}
	return ring
}
