package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"

	"unkai/internal/core/kv"
)

// AddressBook holds the last known address of each node. It is persisted, so that the nodes find
// each other after the whole cluster has been stopped.
//
// A node announces its address with a new timestamp every few seconds. A recovery uses those timestamps to tell
// which of two snapshots is later.
type AddressBook struct {
	file      File
	self      kv.NodeID
	hostPort  string // of this node; see Address.HostPort
	onAddress func(kv.NodeID, string)

	saveMu sync.Mutex // serializes writes of the file; acquired before mu

	mu          sync.Mutex // never held during file I/O
	needsSave   bool       // addrs has a change that the file must get
	addrs       map[kv.NodeID]Address
	savedAt     map[kv.NodeID]int64 // each node's AnnouncedAt as stored in the file
	announced   bool                // this process has announced its address
	seenByPeers int64               // the latest AnnouncedAt of this node that a peer has reported
}

// Address is a node's announcement of its address. The one with the latest AnnouncedAt wins.
// AnnouncedAt increases with each announcement, even across restarts.
type Address struct {
	Peer        string `json:"peer"`
	AnnouncedAt int64  `json:"told"` // milliseconds since 1970, by that node's clock
	// HostPort is a host name and port that locate the node after Peer has changed. It is empty if
	// the node has none.
	HostPort string `json:"name,omitempty"`
}

const (
	// maxAddresses limits the nodes that peers can add to the book. A full book ignores unknown nodes.
	maxAddresses = 4096
	// maxAnnouncedAt is the highest accepted timestamp. It leaves room for increments.
	maxAnnouncedAt = 1 << 53
	// maxSaveLag is how far a peer's timestamp in the file may lag behind, in milliseconds.
	// Without the lag, each announcement of an unchanged address would rewrite the file.
	maxSaveLag = 60_000
	// maxHostPortLen fits the longest DNS name and a port.
	maxHostPortLen = 253 + len(":65535")
)

// openBook loads the address book of node self. onAddress is called for every address that is
// loaded, merged or removed.
func openBook(
	file File, self kv.NodeID, hostPort string, onAddress func(kv.NodeID, string),
) (*AddressBook, error) {
	b := &AddressBook{
		file:      file,
		self:      self,
		hostPort:  hostPort,
		onAddress: onAddress,
		addrs:     map[kv.NodeID]Address{},
		savedAt:   map[kv.NodeID]int64{},
	}
	text, err := file.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return b, nil
	}
	var byID map[string]Address
	if err == nil {
		err = json.Unmarshal(text, &byID)
	}
	if err != nil {
		return nil, fmt.Errorf("read the peer address book: %w", err)
	}
	for idText, a := range byID {
		id, err := kv.ParseNodeID(idText)
		if err != nil {
			return nil, fmt.Errorf("read the peer address book: %w", err)
		}
		b.addrs[id], b.savedAt[id] = a, a.AnnouncedAt
		b.onAddress(id, a.Peer)
	}
	return b, nil
}

// IsSuperseded reports whether this process has announced its address, and a peer knows a later announcement.
func (b *AddressBook) IsSuperseded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.announced && b.seenByPeers > b.addrs[b.self].AnnouncedAt
}

// AnnounceSelf records this node's current address. The announcement supersedes all earlier ones,
// even if the clock was set back.
func (b *AddressBook) AnnounceSelf(addr string, now int64) error {
	if err := b.saveAnnouncement(addr, now); err != nil {
		return err
	}
	return b.saveChanges()
}

func (b *AddressBook) saveAnnouncement(addr string, now int64) error {
	b.saveMu.Lock()
	defer b.saveMu.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	prev := max(b.addrs[b.self].AnnouncedAt, b.seenByPeers)
	own := Address{Peer: addr, AnnouncedAt: max(now, prev+1), HostPort: b.hostPort}
	// The announcement must be durable before peers see it.
	if err := b.saveLocked(own); err != nil {
		return err
	}
	b.addrs[b.self] = own
	b.announced = true
	return nil
}

// Merge stores the other nodes' addresses that are newer than the known ones. The keys are node IDs.
func (b *AddressBook) Merge(byID map[string]Address) error {
	return errors.Join(b.mergeInMemory(byID), b.saveChanges())
}

// saveChanges persists merged addresses. If another goroutine is writing the file, that one does so.
func (b *AddressBook) saveChanges() (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for err == nil && b.needsSave && b.saveMu.TryLock() {
		err = b.saveLocked(b.addrs[b.self])
		b.saveMu.Unlock()
	}
	return err
}

func (b *AddressBook) mergeInMemory(byID map[string]Address) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for idText, a := range byID {
		id, err := kv.ParseNodeID(idText)
		if err != nil {
			return err
		}
		if a.AnnouncedAt > maxAnnouncedAt {
			return fmt.Errorf("the address of node %v has an invalid timestamp: %d ms since 1970", id, a.AnnouncedAt)
		}
		if id == b.self {
			b.seenByPeers = max(b.seenByPeers, a.AnnouncedAt)
			continue
		}
		b.mergePeerLocked(id, a)
	}
	return nil
}

// mergePeerLocked stores another node's address if it is newer than the known one. The caller holds b.mu.
func (b *AddressBook) mergePeerLocked(id kv.NodeID, a Address) {
	old, isKnown := b.addrs[id]
	// Report an unchanged announcement again, because the network may have switched to another address of the node
	// since (peer.Network.Discover).
	if isKnown && old == a {
		b.onAddress(id, a.Peer)
	}
	isOutdated := isKnown && old.AnnouncedAt >= a.AnnouncedAt
	exceedsLimit := !isKnown && len(b.addrs) >= maxAddresses
	if isOutdated || exceedsLimit || a.Peer == "" {
		return
	}
	mayOmitHostPort := a.HostPort == "" && a.Peer == old.Peer // An old address book has none
	if mayOmitHostPort || len(a.HostPort) > maxHostPortLen {
		a.HostPort = old.HostPort
	}
	b.addrs[id] = a
	b.onAddress(id, a.Peer)
	hasMoved := old.Peer != a.Peer || old.HostPort != a.HostPort
	if hasMoved || a.AnnouncedAt-b.savedAt[id] > maxSaveLag {
		b.needsSave = true
	}
}

// Remove drops the address of a node that is no longer a member.
func (b *AddressBook) Remove(id kv.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.addrs, id)
	delete(b.savedAt, id)
	b.onAddress(id, "")
}

// saveLocked persists the book with own as this node's entry. The caller holds both locks.
// saveLocked releases b.mu during the write.
func (b *AddressBook) saveLocked(own Address) error {
	saved := maps.Clone(b.addrs)
	b.needsSave = false
	byID := b.copyLocked()
	delete(byID, b.self.String())
	if own != (Address{}) {
		byID[b.self.String()] = own
	}
	text, err := json.MarshalIndent(byID, "", "  ")
	if err == nil {
		b.mu.Unlock()
		err = b.file.Save(append(text, '\n'))
		b.mu.Lock()
	}
	if err != nil {
		return fmt.Errorf("write the peer address book: %w", err)
	}
	for id, a := range saved {
		b.savedAt[id] = a.AnnouncedAt
	}
	return nil
}

func (b *AddressBook) copyLocked() map[string]Address {
	out := make(map[string]Address, len(b.addrs))
	for id, a := range b.addrs {
		out[id.String()] = a
	}
	return out
}

// All returns all known addresses, keyed by node ID in text form.
func (b *AddressBook) All() map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.copyLocked()
}

// Lookup returns the known addresses of the given nodes.
func (b *AddressBook) Lookup(ids ...kv.NodeID) map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make(map[string]Address, len(ids))
	for _, id := range ids {
		if a, ok := b.addrs[id]; ok {
			out[id.String()] = a
		}
	}
	return out
}

// NewerThan returns the addresses that are missing or older in other, which is the book of the node owner. It always
// includes owner's own address, so that owner can replace another process's announcement.
func (b *AddressBook) NewerThan(other map[string]Address, owner kv.NodeID) map[string]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := map[string]Address{}
	for id, a := range b.addrs {
		idText := id.String()
		if old, ok := other[idText]; !ok || old.AnnouncedAt < a.AnnouncedAt || id == owner {
			out[idText] = a
		}
	}
	return out
}

// AllByID returns all known addresses.
func (b *AddressBook) AllByID() map[kv.NodeID]Address {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.addrs)
}

// PeerAddr returns a node's last known address, or "".
func (b *AddressBook) PeerAddr(id kv.NodeID) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.addrs[id].Peer
}

// ResetAddressBook sets the addresses of the nodes that survive a disaster recovery. The book must not be open.
//
// A node counts as an older copy if a peer has a later timestamp for it than its own directory records. So that no
// survivor does, the other survivors' timestamps are cleared. This node's own rises to now, because a node that waits
// to join may still report an earlier one.
func (d *Directory) ResetAddressBook(addresses map[kv.NodeID]string, now int64) error {
	b, err := d.OpenAddressBook("", func(kv.NodeID, string) {})
	if err != nil {
		return err
	}
	for id, addr := range addresses {
		reset := Address{Peer: addr}
		if old := b.addrs[id]; old.Peer == addr {
			reset.HostPort = old.HostPort
		}
		if id == b.self {
			reset.AnnouncedAt = max(b.addrs[id].AnnouncedAt, now)
		}
		b.addrs[id] = reset
	}
	b.needsSave = true
	return b.saveChanges()
}
