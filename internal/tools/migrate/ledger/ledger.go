// Package ledger remembers which version of each key an import has stored, in a bounded amount of memory.
//
// A Ledger is a hash table of pages. The low bits of a key's ID select its page. When a page is full, the table
// doubles, and each page splits in place. The first pages are in memory, and the others in a temporary file.
// The marks of all entries stay in memory, at two bits for each slot, so that a pass over the keys writes nothing.
package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/maphash"

	"unkai/internal/base/scratch"
)

const (
	idBytes      = 16
	slotBytes    = idBytes + 32
	slotsPerPage = 85
	pageBytes    = 4096
	// defaultMemoryPages is 64 MiB, which holds about 700,000 keys.
	defaultMemoryPages = 16 << 10
	// maxUnsyncedBytes allows about a thousand changes for each fsync, because each is in another page.
	maxUnsyncedBytes = 4 << 20

	_ = uint(pageBytes - slotsPerPage*slotBytes)
)

// Entry describes the version of a key in the destination.
type Entry struct {
	CAS       uint64 // Never 0, which marks a free slot
	Expiry    int64
	Content   uint64 // A digest of the value
	Evictable bool
	// IsScanned and IsAudited mark a key that the current pass over the source or the destination has seen.
	IsScanned, IsAudited bool
}

// slotSet has a bit for each slot of a page. The bit of a free slot has no meaning.
type slotSet [(slotsPerPage + 7) / 8]byte

func (s *slotSet) has(i int) bool { return s[i/8]&(1<<(i%8)) != 0 }

func (s *slotSet) set(i int, isMember bool) {
	s[i/8] &^= 1 << (i % 8)
	if isMember {
		s[i/8] |= 1 << (i % 8)
	}
}

// Ledger maps keys to entries. It stores only a 128-bit digest of each key, its ID. It is not safe for concurrent
// use. After an error, its contents are undefined.
type Ledger struct {
	seeds            [2]maphash.Seed
	pages            int // A power of two
	memoryPages      int
	memory           [][]byte
	scanned, audited []slotSet     // By page
	file             *scratch.File // Created for the first page beyond memoryPages
	buffer           []byte        // Holds one page of the file
	entries          int64
}

// New returns an empty Ledger.
func New() *Ledger {
	return &Ledger{
		seeds:       [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()},
		pages:       1,
		memoryPages: defaultMemoryPages,
		memory:      [][]byte{make([]byte, pageBytes)},
		scanned:     make([]slotSet, 1),
		audited:     make([]slotSet, 1),
		buffer:      make([]byte, pageBytes),
	}
}

// Close frees the temporary file.
func (l *Ledger) Close() { l.file.Close() }

// ClearScanned clears IsScanned in all entries.
func (l *Ledger) ClearScanned() { clear(l.scanned) }

// ClearAudited clears IsAudited in all entries.
func (l *Ledger) ClearAudited() { clear(l.audited) }

// Len returns the number of entries.
func (l *Ledger) Len() int64 { return l.entries }

// location is where a key's entry is, or can be added.
type location struct {
	id     [idBytes]byte
	number int // Of the page
	page   []byte
	slot   int // Negative if the key has no entry and the page is full
	found  bool
}

func (l *Ledger) locate(key []byte) (at location, err error) {
	binary.LittleEndian.PutUint64(at.id[:], maphash.Bytes(l.seeds[0], key))
	binary.LittleEndian.PutUint64(at.id[8:], maphash.Bytes(l.seeds[1], key))
	at.number, at.slot = selectPage(at.id[:], l.pages), -1
	if at.page, err = l.readPage(at.number); err != nil {
		return at, err
	}
	first := binary.LittleEndian.Uint64(at.id[:])
	start := int(at.id[idBytes-1]) * slotsPerPage / 256 // An entry is near this slot, so a hit reads little of the page
	for n := range slotsPerPage {
		i := (start + n) % slotsPerPage
		switch slot := slotAt(at.page, i); {
		case isFree(slot):
			if at.slot < 0 {
				at.slot = i
			}
		case binary.LittleEndian.Uint64(slot) == first && bytes.Equal(slot[:idBytes], at.id[:]):
			at.slot, at.found = i, true
			return at, nil
		}
	}
	return at, nil
}

// Get returns the entry of a key, or the zero Entry.
func (l *Ledger) Get(key []byte) (Entry, error) {
	if l.entries == 0 {
		return Entry{}, nil
	}
	at, err := l.locate(key)
	if err != nil || !at.found {
		return Entry{}, err
	}
	return l.readEntry(&at), nil
}

// Put sets the entry of a key. The zero Entry removes it.
func (l *Ledger) Put(key []byte, e Entry) error {
	return l.Update(key, func(old *Entry) { *old = e })
}

// Update lets change modify the entry of a key. The zero Entry stands for none.
func (l *Ledger) Update(key []byte, change func(*Entry)) error {
	at, err := l.locate(key)
	for err == nil && at.slot < 0 {
		if err = l.grow(); err == nil {
			at, err = l.locate(key)
		}
	}
	if err != nil {
		return err
	}
	if !l.changeEntry(&at, change) {
		return nil
	}
	slot := slotAt(at.page, at.slot)
	copy(slot, at.id[:])
	return l.write(at.number, at.slot*slotBytes, slot)
}

// UpdateAll is Update for every entry.
func (l *Ledger) UpdateAll(change func(*Entry)) error {
	for number := range l.pages {
		page, err := l.readPage(number)
		isChanged := false
		for i := 0; i < slotsPerPage && err == nil; i++ {
			if !isFree(slotAt(page, i)) && l.changeEntry(&location{number: number, page: page, slot: i}, change) {
				isChanged = true
			}
		}
		if isChanged {
			err = l.write(number, 0, page)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *Ledger) readEntry(at *location) Entry {
	e := decodeEntry(slotAt(at.page, at.slot))
	if e.CAS != 0 {
		e.IsScanned, e.IsAudited = l.scanned[at.number].has(at.slot), l.audited[at.number].has(at.slot)
	}
	return e
}

// changeEntry reports whether the page has changed.
func (l *Ledger) changeEntry(at *location, change func(*Entry)) bool {
	e := l.readEntry(at)
	change(&e)
	if e.CAS == 0 {
		e = Entry{}
	}
	l.scanned[at.number].set(at.slot, e.IsScanned)
	l.audited[at.number].set(at.slot, e.IsAudited)
	slot := slotAt(at.page, at.slot)
	old := decodeEntry(slot)
	encodeEntry(slot, e)
	switch {
	case decodeEntry(slot) == old:
		return false
	case old.CAS == 0:
		l.entries++
	case e.CAS == 0:
		l.entries--
	}
	return true
}

func (l *Ledger) grow() error {
	upper := make([]byte, pageBytes)
	for number := range l.pages {
		lower, err := l.readPage(number)
		if err != nil {
			return err
		}
		clear(upper)
		for i := range slotsPerPage {
			if slot := slotAt(lower, i); selectPage(slot, 2*l.pages) != number {
				copy(slotAt(upper, i), slot)
				clear(slot)
			}
		}
		if err := l.write(number, 0, lower); err != nil {
			return err
		}
		if l.pages+number < l.memoryPages {
			l.memory = append(l.memory, bytes.Clone(upper))
		} else if err := l.write(l.pages+number, 0, upper); err != nil {
			return err
		}
	}
	// An entry keeps its slot in either half.
	l.scanned, l.audited = append(l.scanned, l.scanned...), append(l.audited, l.audited...)
	l.pages *= 2
	return nil
}

// readPage returns a page, which is valid until the next call.
func (l *Ledger) readPage(number int) ([]byte, error) {
	if number < l.memoryPages {
		return l.memory[number], nil
	}
	_, err := l.file.ReadAt(l.buffer, int64(number-l.memoryPages)*pageBytes)
	return l.buffer, explainFileError(err)
}

// write stores a part of a page that the caller has changed. A page in memory has changed in place.
func (l *Ledger) write(number, offset int, data []byte) (err error) {
	if number < l.memoryPages {
		return nil
	}
	if l.file == nil {
		l.file, err = scratch.Create(scratch.Dir(), maxUnsyncedBytes)
	}
	if err == nil {
		_, err = l.file.WriteAt(data, int64(number-l.memoryPages)*pageBytes+int64(offset))
	}
	return explainFileError(err)
}

func explainFileError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot record the copied keys, which takes up to 200 bytes each: %w", err)
}

func selectPage(id []byte, pages int) int {
	return int(binary.LittleEndian.Uint64(id) & uint64(pages-1))
}

func slotAt(page []byte, i int) []byte { return page[i*slotBytes:][:slotBytes] }

func isFree(slot []byte) bool { return binary.LittleEndian.Uint64(slot[idBytes:]) == 0 }

func decodeEntry(slot []byte) Entry {
	b := slot[idBytes:]
	return Entry{
		CAS:       binary.LittleEndian.Uint64(b),
		Expiry:    int64(binary.LittleEndian.Uint64(b[8:])),
		Content:   binary.LittleEndian.Uint64(b[16:]),
		Evictable: b[24] != 0,
	}
}

func encodeEntry(slot []byte, e Entry) {
	b := slot[idBytes:]
	binary.LittleEndian.PutUint64(b, e.CAS)
	binary.LittleEndian.PutUint64(b[8:], uint64(e.Expiry))
	binary.LittleEndian.PutUint64(b[16:], e.Content)
	b[24] = 0
	if e.Evictable {
		b[24] = 1
	}
}
