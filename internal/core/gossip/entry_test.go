package gossip

import (
	"bytes"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

func sampleEntries() []Entry {
	return []Entry{
		{ID: 1, BootID: 7, Version: 3, Status: Status{Epoch: 1<<32 - 1, Serving: true, Full: true, Clients: 5,
			Addr: Address{"10.0.0.1:11011", "a.example:11011", 1 << 53}}},
		{ID: 2, BootID: 1 << 63, Version: maxVersion, State: Accused, Accuser: 1, Status: Status{Full: true}},
		{ID: 1 << 63, Version: 1, State: Suspect},
		{ID: 9, Version: 1, State: Dead},
	}
}

func TestMessageRoundTrip(t *testing.T) {
	m := message{fullSync: true, epoch: 1<<32 - 1, digest: 1 << 63, entries: sampleEntries()}
	b := m.encode()
	got, err := decodeMessage(1, b)
	if err != nil || !got.fullSync || got.epoch != m.epoch || got.digest != m.digest || !slices.Equal(got.entries, m.entries) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := decodeMessage(2, b); err == nil {
		t.Error("accepted a message whose first entry is not the sender's")
	}
	for n := range b {
		if m, err := decodeMessage(1, b[:n]); err == nil && len(m.entries) == len(sampleEntries()) {
			t.Errorf("decoded all entries from %d of %d bytes", n, len(b))
		}
	}
}

func FuzzDecode(f *testing.F) {
	m := message{digest: 5, entries: sampleEntries()}
	f.Add(m.encode())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		g := New(Config{Self: 2, BootID: 5, InitialVersion: 1, Rand: func() uint64 { return 0 }})
		g.SetMembers(1, NewRing([]Member{{ID: 1}, {ID: 2}, {ID: 9}}), 1)
		resp, err := g.HandleRequest(10, 1, b)
		if err != nil {
			return
		}
		if _, err := decodeMessage(2, resp); err != nil {
			t.Errorf("request %x got the invalid response %x: %v", b, resp, err)
		}
		m, err := decodeMessage(1, b)
		if err != nil {
			t.Fatal(err)
		}
		again, err := decodeMessage(1, m.encode())
		if err != nil || !bytes.Equal(again.encode(), m.encode()) {
			t.Errorf("%x does not round-trip: %v", b, err)
		}
		if g.self.State != Alive || g.self.BootID != 5 {
			t.Errorf("a message overwrote the member's own entry: %+v", g.self.Entry)
		}
	})
}

// Merging is commutative, associative and idempotent.
func TestEntriesMergeInAnyOrder(t *testing.T) {
	var all []Entry
	for _, version := range []uint64{1, 2} {
		for _, bootID := range []uint64{1, 2} {
			for state := Alive; state <= Dead; state++ {
				e := Entry{ID: 1, BootID: bootID, Version: version, State: state}
				if state == Accused {
					e.Accuser = 5
					all = append(all, e)
					e.Accuser = 6
				}
				all = append(all, e)
			}
		}
	}
	for _, a := range all {
		for _, b := range all {
			ab := a.mergedWith(b)
			if ab != b.mergedWith(a) || ab.mergedWith(a) != ab || ab.mergedWith(b) != ab {
				t.Errorf("%+v and %+v", a, b)
			}
			for _, c := range all {
				if ab.mergedWith(c) != a.mergedWith(b.mergedWith(c)) {
					t.Errorf("%+v, %+v and %+v", a, b, c)
				}
			}
		}
	}
}

// Interleaved zones let the remaining zones monitor a failed one.
func TestRingInterleavesZones(t *testing.T) {
	var members []Member
	for i := range 90 {
		members = append(members, Member{kv.NodeID(i + 1), string(rune('a' + i%3))})
	}
	ring := NewRing(members)
	slices.Reverse(members)
	if !slices.Equal(ring, NewRing(members)) {
		t.Error("the ring depends on the order of its input")
	}
	for i := range ring {
		if a, b := ring[i], ring[(i+1)%len(ring)]; a.Zone == b.Zone {
			t.Errorf("%v and %v are adjacent and in the same zone", a, b)
		}
	}
}

// An entry that arrives before the topology that adds its member is applied later.
func TestEarlyEntryIsKept(t *testing.T) {
	g := New(Config{Self: 2, BootID: 5, InitialVersion: 1, Rand: func() uint64 { return 0 }})
	g.SetMembers(1, NewRing([]Member{{ID: 1}, {ID: 2}}), 1)
	early := Entry{ID: 9, BootID: 3, Version: 4, Status: Status{Serving: true}}
	m := message{entries: []Entry{{ID: 1, BootID: 7, Version: 3}, early}}
	if _, err := g.HandleRequest(10, 1, m.encode()); err != nil {
		t.Fatal(err)
	}
	if all := g.DrainChanges(); len(all) != 1 || all[0].ID != 1 {
		t.Errorf("%+v", all)
	}
	g.SetMembers(20, NewRing([]Member{{ID: 1}, {ID: 2}, {ID: 9}}), 2)
	if all := g.DrainChanges(); len(all) != 1 || all[0] != early {
		t.Errorf("%+v", all)
	}
	if len(g.early) > 0 || g.HasChanges() {
		t.Error("the early entry is still pending")
	}
}

// Frequently changing fields are broadcast only after a large change.
func TestStatusNeedsBroadcast(t *testing.T) {
	prev := Status{Epoch: 3, Serving: true, Clients: 100, Addr: Address{Peer: "a:1", AnnouncedAt: 5}}
	for want, change := range map[bool][]func(*Status){
		false: {func(status *Status) { status.Epoch = 4 }, func(status *Status) { status.Clients = 60 }, func(status *Status) { status.Clients = 200 }, func(status *Status) { status.Addr.AnnouncedAt = 6 }},
		true: {
			func(status *Status) { status.Serving = false }, func(status *Status) { status.Full = true }, func(status *Status) { status.Clients = 0 }, func(status *Status) { status.Clients = 201 },
			func(status *Status) { status.Addr.Peer = "b:1" }, func(status *Status) { status.Addr.Name = "b" },
		},
	} {
		for i, f := range change {
			status := prev
			if f(&status); status.needsBroadcast(prev) != want {
				t.Errorf("change %d to %+v: needsBroadcast = %v", i, status, !want)
			}
		}
	}
}

func TestJoinChangesFewNeighbours(t *testing.T) {
	var members []Member
	for i := range 256 {
		members = append(members, Member{kv.NodeID(i + 1), string(rune('a' + i%3))})
	}
	next := func(members []Member) map[kv.NodeID]kv.NodeID {
		out, ring := map[kv.NodeID]kv.NodeID{}, NewRing(members)
		for i, m := range ring {
			out[m.ID] = ring[(i+1)%len(ring)].ID
		}
		return out
	}
	changed, prev := 0, next(members)
	for i := range 20 {
		for id, n := range next(append(members[:256:256], Member{kv.NodeID(1000 + i), "a"})) {
			if before, ok := prev[id]; ok && before != n {
				changed++
			}
		}
	}
	if changed > 20*minArcSize {
		t.Errorf("each join changed the neighbour of %d others", changed/20)
	}
}
