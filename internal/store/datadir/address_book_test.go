package datadir

import (
	"errors"
	"path/filepath"
	"testing"

	"unkai"
)

// A new address supersedes the old one even if the clock was set back.
func TestAnnouncementAdvancesWhenClockIsSetBack(t *testing.T) {
	file := File(filepath.Join(t.TempDir(), bookFile))
	var last Address
	for _, boot := range []struct {
		addr string
		now  int64
	}{{"a:1", 1000}, {"b:1", 10}, {"c:1", 5}} {
		b, err := openBook(file, 7, "", func(unkai.NodeID, string) {})
		if err != nil {
			t.Fatal(err)
		}
		if err := b.AnnounceSelf(boot.addr, boot.now); err != nil {
			t.Fatal(err)
		}
		own := b.All()[unkai.NodeID(7).String()]
		if own.Peer != boot.addr || own.AnnouncedAt <= last.AnnouncedAt {
			t.Errorf("%+v after %+v", own, last)
		}
		last = own
	}
}

func TestBookDetectsStaleCopy(t *testing.T) {
	dir := t.TempDir()
	open := func(name string) *AddressBook {
		b, err := openBook(File(filepath.Join(dir, name)), 7, "", func(unkai.NodeID, string) {})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	own := func(b *AddressBook) map[string]Address {
		return map[string]Address{"0000000000000007": b.All()["0000000000000007"]}
	}
	b := open("book")
	if err := b.AnnounceSelf("a:1", 1000); err != nil {
		t.Fatal(err)
	}
	before, err := b.file.Load()
	if err != nil {
		t.Fatal(err)
	}
	if err := b.AnnounceSelf("a:1", 900); err != nil { // a periodic announcement
		t.Fatal(err)
	}
	if err := b.Merge(own(b)); err != nil || b.IsStaleCopy() {
		t.Errorf("after merging its own entry: error %v, stale %v", err, b.IsStaleCopy())
	}
	if err := File(filepath.Join(dir, "copy")).Save(before); err != nil {
		t.Fatal(err)
	}
	restored := open("copy")
	if err := restored.Merge(own(b)); err != nil || !restored.IsStaleCopy() {
		t.Errorf("error %v, stale %v", err, restored.IsStaleCopy())
	}
	restored = open("copy")
	if err := restored.AnnounceSelf("a:1", 5000); err != nil { // no peer was reachable
		t.Fatal(err)
	}
	other, err := openBook(File(filepath.Join(dir, "other")), 8, "", func(unkai.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, source := range []*AddressBook{b, restored} {
		if err := other.Merge(source.All()); err != nil {
			t.Fatal(err)
		}
	}
	if err := restored.Merge(other.All()); !errors.Is(err, ErrStaleCopy) {
		t.Errorf("got %v, want ErrStaleCopy", err)
	}
	restored = open("copy")
	if err := restored.Merge(other.All()); err != nil || !restored.IsStaleCopy() {
		t.Errorf("after another restart: error %v, stale %v", err, restored.IsStaleCopy())
	}
	for i := range int64(3) { // the node has rejoined
		if err := restored.AnnounceSelf("a:1", 100+i); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(other.Merge(restored.All()), restored.Merge(other.All())); err != nil {
			t.Error(err)
		}
	}
}

// A node that reaches no peer keeps its entry across restarts, so a later check still works.
func TestIsolatedNodeDetectsStaleCopyLater(t *testing.T) {
	dir := t.TempDir()
	open := func(name string, self unkai.NodeID) *AddressBook {
		return mustOpenBook(t, filepath.Join(dir, name), self)
	}
	b, other := open("book", 7), open("other", 8)
	if err := b.AnnounceSelf("a:1", 1000); err != nil {
		t.Fatal(err)
	}
	old, err := b.file.Load()
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.AnnounceSelf("a:1", 2000), other.Merge(b.All())); err != nil {
		t.Fatal(err)
	}
	if err := b.file.Save(old); err != nil { // restore the old copy
		t.Fatal(err)
	}
	for range 3 {
		b = open("book", 7)
		b.KeepSelfEntry()
	}
	if err := other.Merge(b.All()); err != nil {
		t.Fatal(err)
	}
	if err := b.Merge(other.All()); !errors.Is(err, ErrStaleCopy) {
		t.Errorf("got %v, want ErrStaleCopy", err)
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
	b.KeepSelfEntry()
	if err := b.Merge(map[string]Address{unkai.NodeID(8).String(): {Peer: "b:1", AnnouncedAt: 3000}}); err != nil {
		t.Fatal(err)
	}
	b = open()
	if _, ok := b.AllByID()[8]; !ok {
		t.Error("the merged address was not persisted")
	}
	err := b.Merge(map[string]Address{unkai.NodeID(7).String(): {Peer: "a:1", AnnouncedAt: 2000}})
	if err != nil || !b.IsStaleCopy() {
		t.Errorf("after a restart: error %v, stale %v", err, b.IsStaleCopy())
	}
}

func TestIsolatedNodeIsNotStaleAfterCrash(t *testing.T) {
	dir := t.TempDir()
	open := func(name string, self unkai.NodeID) *AddressBook {
		return mustOpenBook(t, filepath.Join(dir, name), self)
	}
	b, other := open("book", 7), open("other", 8)
	if err := errors.Join(b.AnnounceSelf("a:1", 1000), other.Merge(b.All())); err != nil {
		t.Fatal(err)
	}
	b = open("book", 7)
	b.KeepSelfEntry()
	if err := other.Merge(b.All()); err != nil { // its heartbeat arrives, but the response is lost
		t.Fatal(err)
	}
	b = open("book", 7)
	if err := b.Merge(other.All()); err != nil || b.IsStaleCopy() {
		t.Errorf("the book is wrongly reported stale: %v", err)
	}
}

func mustOpenBook(t *testing.T, file string, self unkai.NodeID) *AddressBook {
	t.Helper()
	b, err := openBook(File(file), self, "", func(unkai.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// HostPort survives an update from a release that does not send it.
func TestMergeKeepsHostPort(t *testing.T) {
	file := filepath.Join(t.TempDir(), bookFile)
	b := mustOpenBook(t, file, 7)
	id := unkai.NodeID(8)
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
	b, err := openBook(File(filepath.Join(t.TempDir(), bookFile)), 7, "", func(unkai.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	name := func(id unkai.NodeID) string { return id.String() }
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
