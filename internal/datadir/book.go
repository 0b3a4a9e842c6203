package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"

	"unkai"
)

// AddressBook is where nodes are believed to be. It is written down, so that a cluster
// whose nodes have all been stopped finds itself again.
//
// Of this node others remember what it told them last, and it tells more every
// few seconds. So they know when it comes back with the memory of an earlier
// time, from an old copy of its directory.
type AddressBook struct {
	file File
	self unkai.NodeID
	name string // of this node, see Address
	tell func(unkai.NodeID, string)

	mu    sync.Mutex
	known map[unkai.NodeID]Address
	kept  map[unkai.NodeID]int64 // Told, as it is in the file
	told  bool                   // in this life
	heard int64                  // the latest Told of this node that others remember
}

// Address is where a node said it is. A later word of its own counts more:
// Told rises with every start of that node, and while it runs.
type Address struct {
	Peer        string `json:"peer"`
	AnnouncedAt int64  `json:"told"` // milliseconds since 1970, by that node's clock
	// PrevAnnouncedAt is what Told was before: who remembers a later one knows of a time that
	// the node has forgotten.
	PrevAnnouncedAt int64 `json:"before,omitempty"`
	// HostPort is a host with a port by which it is found when Peer has changed; "": it has
	// none, or is of a build that does not tell it.
	HostPort string `json:"name,omitempty"`
}

const (
	// maxBook bounds the addresses that are kept.
	maxBook = 4096
	// latestTold bounds what is believed, so that it can still rise.
	latestTold = 1 << 53
	// stale is by how much Told in the file may be behind, in milliseconds.
	stale = 60_000
	// longestName is what DNS allows, and a port.
	longestName = 253 + len(":65535")
)

// ErrStaleCopy says that others remember a later time of this node than it does itself.
var ErrStaleCopy = errors.New("the data directory is an older copy, or two nodes use copies of it: other nodes know a newer state of this node; if only this node uses it, start it again, and it will copy its data from the other nodes")

// openBook reads the book of a node and its name; tell hears of every address in it, now and
// later.
func openBook(file File, self unkai.NodeID, name string, tell func(unkai.NodeID, string)) (*AddressBook, error) {
	b := &AddressBook{file: file, self: self, name: name, tell: tell, known: map[unkai.NodeID]Address{}, kept: map[unkai.NodeID]int64{}}
	text, err := file.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return b, nil
	}
	var byName map[string]Address
	if err == nil {
		err = json.Unmarshal(text, &byName)
	}
	if err != nil {
		return nil, fmt.Errorf("read the peer address book: %w", err)
	}
	for name, a := range byName {
		id, err := unkai.ParseNodeID(name)
		if err != nil {
			return nil, fmt.Errorf("read the peer address book: %w", err)
		}
		b.known[id], b.kept[id] = a, a.AnnouncedAt
		b.tell(id, a.Peer)
	}
	return b, nil
}

// IsStaleCopy reports whether others remember a later time of this node than the book.
func (b *AddressBook) IsStaleCopy() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.heard > b.known[b.self].AnnouncedAt
}

// AnnounceSelf puts in where this node is now. That counts more than what it told
// before, even if its clock was set back since.
func (b *AddressBook) AnnounceSelf(addr string, now int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	// What it has heard of it knows of: then it began anew.
	before := max(b.known[b.self].AnnouncedAt, b.heard)
	own := Address{addr, max(now, before+1), before, b.name}
	// Durable before others hear of it.
	if err := b.save(own); err != nil {
		return err
	}
	b.known[b.self], b.told = own, true
	return nil
}

// KeepSelfEntry is for who may have an older copy of the book, as nobody could be asked: what
// that says of the node itself stays, here and for others, until somebody has compared it.
func (b *AddressBook) KeepSelfEntry() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.told = true
}

// Merge takes notice of addresses that are newer than those known. Its error may
// be ErrStaleCopy.
func (b *AddressBook) Merge(byName map[string]Address) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	news, older := false, false
	for name, a := range byName {
		id, err := unkai.ParseNodeID(name)
		if err != nil {
			return err
		}
		if a.AnnouncedAt > latestTold {
			return fmt.Errorf("the address of node %v has an invalid timestamp: %d ms since 1970", id, a.AnnouncedAt)
		}
		if id == b.self {
			b.heard = max(b.heard, a.AnnouncedAt)
			older = b.told && a.AnnouncedAt > b.known[id].AnnouncedAt
			continue
		}
		old, ok := b.known[id]
		if ok && old == a { // it may have been met under another name since
			b.tell(id, a.Peer)
		}
		if ok && old.AnnouncedAt >= a.AnnouncedAt || a.Peer == "" || !ok && len(b.known) >= maxBook {
			continue
		}
		if len(a.HostPort) > longestName || a.HostPort == "" && a.Peer == old.Peer { // who told it may not know of names
			a.HostPort = old.HostPort
		}
		if ok && a.PrevAnnouncedAt != 0 && a.PrevAnnouncedAt < old.AnnouncedAt {
			a.AnnouncedAt, a.PrevAnnouncedAt = a.AnnouncedAt+1, 0 // so it will hear, and stop: see ErrStaleCopy
		}
		b.known[id] = a
		b.tell(id, a.Peer)
		news = news || old.Peer != a.Peer || old.HostPort != a.HostPort || a.AnnouncedAt-b.kept[id] > stale
	}
	var err error
	if news {
		err = b.save(b.known[b.self])
	}
	if older {
		err = errors.Join(err, ErrStaleCopy)
	}
	return err
}

// Remove drops a node, which is no member any more.
func (b *AddressBook) Remove(id unkai.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.known, id)
	delete(b.kept, id)
	b.tell(id, "")
}

// save writes the book down, with this about the node itself.
func (b *AddressBook) save(own Address) error {
	names := b.names()
	delete(names, b.self.String())
	if own != (Address{}) {
		names[b.self.String()] = own
	}
	text, err := json.MarshalIndent(names, "", "  ")
	if err == nil {
		err = b.file.Save(append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write the peer address book: %w", err)
	}
	for id, a := range b.known {
		b.kept[id] = a.AnnouncedAt
	}
	return nil
}

func (b *AddressBook) names() map[string]Address {
	out := make(map[string]Address, len(b.known))
	for id, a := range b.known {
		out[id.String()] = a
	}
	return out
}

// All are the addresses known.
func (b *AddressBook) All() map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.names()
}

// Lookup are the addresses of nodes, as far as they are known.
func (b *AddressBook) Lookup(ids ...unkai.NodeID) map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make(map[string]Address, len(ids))
	for _, id := range ids {
		if a, ok := b.known[id]; ok {
			out[id.String()] = a
		}
	}
	return out
}

// NewerThan are the addresses that are not in another book, or newer than there, and in any case
// that of the node whose book it is: so it hears what is remembered of it.
func (b *AddressBook) NewerThan(other map[string]Address, whose unkai.NodeID) map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := map[string]Address{}
	for id, a := range b.known {
		name := id.String()
		if old, ok := other[name]; !ok || old.AnnouncedAt < a.AnnouncedAt || id == whose {
			out[name] = a
		}
	}
	return out
}

// AllByID are the nodes whose addresses are known.
func (b *AddressBook) AllByID() map[unkai.NodeID]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.known)
}

// PeerAddr is where a node was seen last; "": nobody knows.
func (b *AddressBook) PeerAddr(id unkai.NodeID) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.known[id].Peer
}
