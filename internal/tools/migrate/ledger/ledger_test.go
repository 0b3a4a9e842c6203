package ledger

import (
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestLedgerMatchesAMap(t *testing.T) {
	const keys = 5000
	l := New()
	defer l.Close()
	l.memoryPages = 3 // The table outgrows the memory within one doubling
	r, model := rand.New(rand.NewPCG(1, 2)), map[int]Entry{}
	for step := range 4 * keys {
		key, e := r.IntN(keys), Entry{}
		delete(model, key)
		if r.IntN(4) > 0 {
			e = Entry{CAS: 1 + r.Uint64N(1<<63), Expiry: r.Int64(), Content: r.Uint64(), Evictable: step%2 == 0,
				IsScanned: r.IntN(2) == 0, IsAudited: r.IntN(2) == 0}
			model[key] = e
		}
		if err := l.Put([]byte(strconv.Itoa(key)), e); err != nil {
			t.Fatal(err)
		}
	}
	dropOrMark := func(e *Entry) {
		e.IsAudited = !e.IsAudited
		if e.Evictable {
			*e = Entry{}
		}
	}
	if err := l.UpdateAll(dropOrMark); err != nil {
		t.Fatal(err)
	}
	var count int64
	for key := range keys {
		want, exists := model[key]
		if exists {
			dropOrMark(&want)
		}
		if want.CAS != 0 {
			count++
		}
		if got, err := l.Get([]byte(strconv.Itoa(key))); err != nil || got != want {
			t.Fatalf("key %d: got %+v, %v, want %+v", key, got, err, want)
		}
	}
	if l.Len() != count || len(l.memory) != l.memoryPages {
		t.Errorf("%d entries in %d pages of memory, want %d in %d", l.Len(), len(l.memory), count, l.memoryPages)
	}
}

func TestUnusableDirectoryIsExplained(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	l := New()
	defer l.Close()
	l.memoryPages = 1
	var err error
	for key := 0; key <= slotsPerPage && err == nil; key++ {
		err = l.Put([]byte{byte(key)}, Entry{CAS: 1})
	}
	if err == nil || !strings.Contains(err.Error(), "TMPDIR") {
		t.Errorf("got %v", err)
	}
}

// A cutover marks every key while the application waits, and a write to the file may need an fsync.
func TestMarksNeedNoFile(t *testing.T) {
	l, key := New(), []byte("k")
	if err := l.Put(key, Entry{CAS: 1}); err != nil {
		t.Fatal(err)
	}
	at, _ := l.locate(key) // Its page is in memory
	if l.changeEntry(&at, func(e *Entry) { e.IsScanned, e.IsAudited = true, true }) {
		t.Error("the marks have changed the page")
	}
	l.ClearScanned()
	if got, err := l.Get(key); err != nil || got != (Entry{CAS: 1, IsAudited: true}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
