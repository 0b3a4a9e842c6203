package datadir

import (
	"errors"
	"path/filepath"
	"testing"

	"unkai"
)

// A node that starts again at another address is found there, also when its clock
// was set back meanwhile.
func TestBookOfAClockSetBack(t *testing.T) {
	file := File(filepath.Join(t.TempDir(), bookFile))
	var last Address
	for _, life := range []struct {
		addr string
		now  int64
	}{{"a:1", 1000}, {"b:1", 10}, {"c:1", 5}} {
		b, err := openBook(file, 7, "", func(unkai.NodeID, string) {})
		if err != nil {
			t.Fatal(err)
		}
		if err := b.AnnounceSelf(life.addr, life.now); err != nil {
			t.Fatal(err)
		}
		own := b.All()[unkai.NodeID(7).String()]
		if own.Peer != life.addr || own.AnnouncedAt <= last.AnnouncedAt {
			t.Errorf("%+v after %+v", own, last)
		}
		last = own
	}
}

// Others remember what a node told them last, and tell it when it comes back with
// the memory of an earlier time.
func TestBookOfAnEarlierTime(t *testing.T) {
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
	if err := b.AnnounceSelf("a:1", 900); err != nil { // it is still there
		t.Fatal(err)
	}
	if err := b.Merge(own(b)); err != nil || b.IsStaleCopy() {
		t.Errorf("%v, older %v after what it told itself", err, b.IsStaleCopy())
	}
	if err := File(filepath.Join(dir, "copy")).Save(before); err != nil {
		t.Fatal(err)
	}
	again := open("copy")
	if err := again.Merge(own(b)); err != nil || !again.IsStaleCopy() {
		t.Errorf("%v, older %v", err, again.IsStaleCopy())
	}
	again = open("copy")
	if err := again.AnnounceSelf("a:1", 5000); err != nil { // nobody could be asked
		t.Fatal(err)
	}
	other, err := openBook(File(filepath.Join(dir, "other")), 8, "", func(unkai.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, told := range []*AddressBook{b, again} {
		if err := other.Merge(told.All()); err != nil {
			t.Fatal(err)
		}
	}
	if err := again.Merge(other.All()); !errors.Is(err, ErrStaleCopy) {
		t.Errorf("%v when it hears of it late", err)
	}
	again = open("copy")
	if err := again.Merge(other.All()); err != nil || !again.IsStaleCopy() {
		t.Errorf("%v, older %v when it starts once more", err, again.IsStaleCopy())
	}
	for i := range int64(3) { // it has begun anew
		if err := again.AnnounceSelf("a:1", 100+i); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(other.Merge(again.All()), again.Merge(other.All())); err != nil {
			t.Error(err)
		}
	}
}

// Who could ask nobody compares what it knew when it started, however often it has
// started, and however long it has been there since.
func TestBookOfWhoCouldAskNobody(t *testing.T) {
	dir := t.TempDir()
	open := func(name string, self unkai.NodeID) *AddressBook { return bookAt(t, filepath.Join(dir, name), self) }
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
	if err := b.file.Save(old); err != nil { // the copy is put back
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
		t.Errorf("it hears %v", err)
	}
}

// What it learns of others is no reason to write down that it was there.
func TestBookOfWhoCouldAskNobodyKeepsWhatItKnew(t *testing.T) {
	file := File(filepath.Join(t.TempDir(), "book"))
	open := func() *AddressBook { return bookAt(t, string(file), 7) }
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
		t.Error("what it learnt was not kept")
	}
	err := b.Merge(map[string]Address{unkai.NodeID(7).String(): {Peer: "a:1", AnnouncedAt: 2000}})
	if err != nil || !b.IsStaleCopy() {
		t.Errorf("%v, older %v, when it starts again", err, b.IsStaleCopy())
	}
}

// Who crashes before another has answered it has not lost anything by that.
func TestBookOfWhoCouldAskNobodyAndCrashed(t *testing.T) {
	dir := t.TempDir()
	open := func(name string, self unkai.NodeID) *AddressBook { return bookAt(t, filepath.Join(dir, name), self) }
	b, other := open("book", 7), open("other", 8)
	if err := errors.Join(b.AnnounceSelf("a:1", 1000), other.Merge(b.All())); err != nil {
		t.Fatal(err)
	}
	b = open("book", 7)
	b.KeepSelfEntry()
	if err := other.Merge(b.All()); err != nil { // its hello arrives, and no answer
		t.Fatal(err)
	}
	b = open("book", 7)
	if err := b.Merge(other.All()); err != nil || b.IsStaleCopy() {
		t.Errorf("it takes itself for an older copy: %v", err)
	}
}

func bookAt(t *testing.T, file string, self unkai.NodeID) *AddressBook {
	t.Helper()
	b, err := openBook(File(file), self, "", func(unkai.NodeID, string) {})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// A name is kept, also when it comes from a node that does not know of names.
func TestBookOfNames(t *testing.T) {
	file := filepath.Join(t.TempDir(), bookFile)
	b := bookAt(t, file, 7)
	id := unkai.NodeID(8)
	for _, c := range []struct {
		told Address
		name string
	}{
		{Address{Peer: "10.0.0.1:1", AnnouncedAt: 1000, HostPort: "n1:1"}, "n1:1"},
		{Address{Peer: "10.0.0.1:1", AnnouncedAt: 2000}, "n1:1"},
		{Address{Peer: "10.0.0.2:1", AnnouncedAt: 3000}, ""},
		{Address{Peer: "10.0.0.2:1", AnnouncedAt: 3001, HostPort: "n2:1"}, "n2:1"},
	} {
		if err := b.Merge(map[string]Address{id.String(): c.told}); err != nil {
			t.Fatal(err)
		}
		if got := b.AllByID()[id]; got.HostPort != c.name || got.Peer != c.told.Peer {
			t.Errorf("%+v after %+v", got, c.told)
		}
	}
	if got := bookAt(t, file, 7).AllByID()[id].HostPort; got != "n2:1" {
		t.Errorf("the file has %q", got)
	}
}

// Who has told all addresses that it knows hears what is missing or newer, and always what is
// remembered of itself.
func TestBookBeyondAnother(t *testing.T) {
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
