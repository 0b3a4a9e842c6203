package datadir

import (
	"errors"
	"path/filepath"
	"testing"

	"unkai/internal/core/kv"
)

// A new address supersedes the old one even if the clock was set back.
func TestAnnouncementAdvancesWhenClockIsSetBack(t *testing.T) {
	file := File(filepath.Join(t.TempDir(), bookFile))
	var last Address
	for _, boot := range []struct {
		addr string
		now  int64
	}{{"a:1", 1000}, {"b:1", 10}, {"c:1", 5}} {
		b, err := openBook(file, 7, "", func(kv.NodeID, string) {})
		if err != nil {
			t.Fatal(err)
		}
		if err := b.AnnounceSelf(boot.addr, boot.now); err != nil {
			t.Fatal(err)
		}
		own := b.All()[kv.NodeID(7).String()]
		if own.Peer != boot.addr || own.AnnouncedAt <= last.AnnouncedAt {
			t.Errorf("%+v after %+v", own, last)
		}
		last = own
	}
}

// Another process has announced the node with a clock that is ahead.
func TestAnnouncementReplacesThatOfAnotherProcess(t *testing.T) {
	dir := t.TempDir()
	b, peer := mustOpenBook(t, filepath.Join(dir, "own"), 7), mustOpenBook(t, filepath.Join(dir, "peer"), 8)
	later := map[string]Address{kv.NodeID(7).String(): {Peer: "copy:1", AnnouncedAt: 5000}}
	if err := errors.Join(b.AnnounceSelf("a:1", 1000), peer.Merge(later), b.Merge(later)); err != nil {
		t.Fatal(err)
	}
	if !b.IsSuperseded() {
		t.Error("the later announcement was not noticed")
	}
	if err := errors.Join(b.AnnounceSelf("a:1", 1001), peer.Merge(b.All())); err != nil {
		t.Fatal(err)
	}
	if b.IsSuperseded() || peer.PeerAddr(7) != "a:1" {
		t.Errorf("the peer has the address %q", peer.PeerAddr(7))
	}
}

// Saving the addresses of peers must not update the node's own entry.
func TestIsolatedNodeKeepsOwnEntry(t *testing.T) {
	file := File(filepath.Join(t.TempDir(), "book"))
	open := func() *AddressBook { return mustOpenBook(t, string(file), 7) }
	b := open()
	if err := b.AnnounceSelf("a:1", 1000); err != nil {
		t.Fatal(err)
	}
	b = open()
	if err := b.Merge(map[string]Address{kv.NodeID(8).String(): {Peer: "b:1", AnnouncedAt: 3000}}); err != nil {
		t.Fatal(err)
	}
	b = open()
	if _, ok := b.AllByID()[8]; !ok {
		t.Error("the merged address was not persisted")
	}
	err := b.Merge(map[string]Address{kv.NodeID(7).String(): {Peer: "a:1", AnnouncedAt: 2000}})
	if own := b.AllByID()[7]; err != nil || own.AnnouncedAt != 1000 || b.IsSuperseded() {
		t.Errorf("after a restart: error %v, own entry %+v", err, own)
	}
}

func mustOpenBook(t *testing.T, file string, self kv.NodeID) *AddressBook {
	t.Helper()
	b, err := openBook(File(file), self, "", func(kv.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// HostPort survives an update from a release that does not send it.
func TestMergeKeepsHostPort(t *testing.T) {
	file := filepath.Join(t.TempDir(), bookFile)
	b := mustOpenBook(t, file, 7)
	id := kv.NodeID(8)
	for _, c := range []struct {
		announced Address
		name      string
	}{
		{Address{Peer: "10.0.0.1:1", AnnouncedAt: 1000, HostPort: "n1:1"}, "n1:1"},
		{Address{Peer: "10.0.0.1:1", AnnouncedAt: 2000}, "n1:1"},
		{Address{Peer: "10.0.0.2:1", AnnouncedAt: 3000}, ""},
		{Address{Peer: "10.0.0.2:1", AnnouncedAt: 3001, HostPort: "n2:1"}, "n2:1"},
	} {
		if err := b.Merge(map[string]Address{id.String(): c.announced}); err != nil {
			t.Fatal(err)
		}
		if got := b.AllByID()[id]; got.HostPort != c.name || got.Peer != c.announced.Peer {
			t.Errorf("%+v after %+v", got, c.announced)
		}
	}
	if got := mustOpenBook(t, file, 7).AllByID()[id].HostPort; got != "n2:1" {
		t.Errorf("the file has %q", got)
	}
}

func TestNewerThan(t *testing.T) {
	b, err := openBook(File(filepath.Join(t.TempDir(), bookFile)), 7, "", func(kv.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	name := func(id kv.NodeID) string { return id.String() }
	if err := b.Merge(map[string]Address{name(1): {Peer: "a:1", AnnouncedAt: 10}, name(2): {Peer: "a:2", AnnouncedAt: 10}, name(3): {Peer: "a:3", AnnouncedAt: 10}, name(4): {Peer: "a:4", AnnouncedAt: 10}}); err != nil {
		t.Fatal(err)
	}
	got := b.NewerThan(map[string]Address{name(1): {Peer: "a:1", AnnouncedAt: 10}, name(2): {Peer: "a:2", AnnouncedAt: 9}, name(3): {Peer: "a:3", AnnouncedAt: 11}}, 1)
	if len(got) != 3 || got[name(1)].AnnouncedAt != 10 || got[name(2)].AnnouncedAt != 10 || got[name(4)].AnnouncedAt != 10 {
		t.Errorf("%+v", got)
	}
	if got := b.Lookup(2, 9); len(got) != 1 || got[name(2)].Peer != "a:2" {
		t.Errorf("%+v", got)
	}
}
