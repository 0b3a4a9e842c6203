package gossip

import (
	"bytes"
	"slices"
	"testing"

	"unkai"
)

func entries() []Entry {
	return []Entry{
		{ID: 1, BootID: 7, Version: 3, Status: Status{Epoch: 1<<32 - 1, Serving: true, Full: true, Clients: 5, Addr: Address{"10.0.0.1:11011", "a.example:11011", 1 << 53, 7}}},
		{ID: 2, BootID: 1 << 63, Version: maxVersion, State: Accused, Accuser: 1, Status: Status{Full: true}},
		{ID: 1 << 63, Version: 1, State: Suspect},
		{ID: 9, Version: 1, State: Dead},
	}
}

func TestWhatIsSentIsRead(t *testing.T) {
	m := message{whole: true, epoch: 1<<32 - 1, sum: 1 << 63, entries: entries()}
	b := m.encode()
	got, err := decode(1, b)
	if err != nil || !got.whole || got.epoch != m.epoch || got.sum != m.sum || !slices.Equal(got.entries, m.entries) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := decode(2, b); err == nil {
		t.Error("a member speaks for another")
	}
	for n := range b {
		if m, err := decode(1, b[:n]); err == nil && len(m.entries) == len(entries()) {
			t.Errorf("%d of %d bytes are enough", n, len(b))
		}
	}
}

func FuzzDecode(f *testing.F) {
	m := message{sum: 5, entries: entries()}
	f.Add(m.encode())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		g := New(Config{Self: 2, BootID: 5, InitialVersion: 1, Rand: func() uint64 { return 0 }})
		g.SetMembers(1, NewRing([]Member{{ID: 1}, {ID: 2}, {ID: 9}}), 1)
		answer, err := g.HandleRequest(10, 1, b)
		if err != nil {
			return
		}
		if _, err := decode(2, answer); err != nil {
			t.Errorf("%x was answered with %x: %v", b, answer, err)
		}
		m, err := decode(1, b)
		if err != nil {
			t.Fatal(err)
		}
		again, err := decode(1, m.encode())
		if err != nil || !bytes.Equal(again.encode(), m.encode()) {
			t.Errorf("%x is not read as it was written: %v", b, err)
		}
		if g.self.State != Alive || g.self.BootID != 5 {
			t.Errorf("it lets others say what it is: %+v", g.self.Entry)
		}
	})
}

// What is known does not depend on the order in which it was heard, nor on how often.
func TestEntriesMergeInAnyOrder(t *testing.T) {
	var all []Entry
	for _, version := range []uint64{1, 2} {
		for _, run := range []uint64{1, 2} {
			for state := Alive; state <= Dead; state++ {
				e := Entry{ID: 1, BootID: run, Version: version, State: state}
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
			ab := a.merged(b)
			if ab != b.merged(a) || ab.merged(a) != ab || ab.merged(b) != ab {
				t.Errorf("%+v and %+v", a, b)
			}
			for _, c := range all {
				if ab.merged(c) != a.merged(b.merged(c)) {
					t.Errorf("%+v, %+v and %+v", a, b, c)
				}
			}
		}
	}
}

// Zones take turns, so that half of them still watch the others.
func TestZonesTakeTurns(t *testing.T) {
	var members []Member
	for i := range 90 {
		members = append(members, Member{unkai.NodeID(i + 1), string(rune('a' + i%3))})
	}
	ring := NewRing(members)
	slices.Reverse(members)
	if !slices.Equal(ring, NewRing(members)) {
		t.Error("it depends on the order in which members are named")
	}
	for i := range ring {
		if a, b := ring[i], ring[(i+1)%len(ring)]; a.Zone == b.Zone {
			t.Errorf("%v and %v stand side by side", a, b)
		}
	}
}

// Who talks before the topology is known here in which it is a member, is not forgotten.
func TestAMemberMaySpeakEarly(t *testing.T) {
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
		t.Error("it is looked at again")
	}
}

// What changes all the time is told when it has changed much.
func TestNewsOfAWord(t *testing.T) {
	was := Status{Epoch: 3, Serving: true, Clients: 100, Addr: Address{Peer: "a:1", AnnouncedAt: 5}}
	for want, change := range map[bool][]func(*Status){
		false: {func(w *Status) { w.Epoch = 4 }, func(w *Status) { w.Clients = 60 }, func(w *Status) { w.Clients = 200 }, func(w *Status) { w.Addr.AnnouncedAt = 6 }},
		true: {
			func(w *Status) { w.Serving = false }, func(w *Status) { w.Full = true }, func(w *Status) { w.Clients = 0 }, func(w *Status) { w.Clients = 201 },
			func(w *Status) { w.Addr.Peer = "b:1" }, func(w *Status) { w.Addr.Name = "b" },
		},
	} {
		for i, f := range change {
			w := was
			if f(&w); w.isNews(was) != want {
				t.Errorf("change %d to %+v is news: %v", i, w, !want)
			}
		}
	}
}

// Who joins a large cluster changes the neighbours of some others only.
func TestAJoinDisturbsFew(t *testing.T) {
	var members []Member
	for i := range 256 {
		members = append(members, Member{unkai.NodeID(i + 1), string(rune('a' + i%3))})
	}
	next := func(members []Member) map[unkai.NodeID]unkai.NodeID {
		out, ring := map[unkai.NodeID]unkai.NodeID{}, NewRing(members)
		for i, m := range ring {
			out[m.ID] = ring[(i+1)%len(ring)].ID
		}
		return out
	}
	changed, was := 0, next(members)
	for i := range 20 {
		for id, n := range next(append(members[:256:256], Member{unkai.NodeID(1000 + i), "a"})) {
			if before, ok := was[id]; ok && before != n {
				changed++
			}
		}
	}
	if changed > 20*inArc {
		t.Errorf("each join changed the neighbour of %d others", changed/20)
	}
}
