package redis

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

const (
	// maxRenameAttempts bounds the copies of a key that keeps changing. Config.Timeout also ends them.
	maxRenameAttempts = 64
	// minCopyTTL is the TTL, in milliseconds, that lets a copy outlive its rename.
	minCopyTTL = 10_000
)

var (
	oldKeyChanged = resp.Error("the old key changed during the rename")
	newKeyChanged = resp.Error("the new key changed during the rename")
)

// HandleRename handles RENAME and RENAMENX with two keys in different records. No write can change two records, so
// the rename is a copy followed by a delete, and is not atomic. It is rejected unless both keys are strong and
// allow non-atomic requests.
func (c *conn) HandleRename(args [][]byte) {
	cmd := rediscmd.Lookup(args[0])
	var keys [2][]byte
	for i, name := range args[1:] {
		key, failure := c.resolveKey(name, cmd.Permission)
		switch {
		case failure.IsError():
		case c.s.isEventual(key):
			failure = notStrong
		case !c.s.allowsNonAtomic(key):
			failure = notAtomic
		}
		if failure.IsError() {
			c.addReply(failure)
			return
		}
		keys[i] = key
	}
	c.runSteps()
	if cmd.Name == "renamenx" {
		c.addReply(c.moveKey(keys[0], keys[1], kv.Add, resp.Int(1)))
	} else {
		c.addReply(c.moveKey(keys[0], keys[1], kv.Set, resp.OK))
	}
}

// moveKey writes the new key, and then deletes the old one if it still has the copied value. Otherwise it
// copies the value again. A failure can leave both keys, but never neither.
// Op.Kept makes the copy include the index terms that a client has stored with the value.
func (c *conn) moveKey(from, to []byte, kind kv.Kind, success resp.Value) resp.Value {
	m := keyMove{conn: c, from: from, write: kv.Op{Kind: kind, Key: to, Kept: true}}
	deadline := c.s.front.Uptime() + c.s.Timeout
	for range maxRenameAttempts {
		isMoved, failure := m.tryMove()
		switch hasCopy := m.write.Compare; { // storeCopy sets Compare once it has written the new key
		case isMoved:
			return success
		case failure.IsError() && hasCopy:
			return partlyApplied(failure)
		case failure.IsError():
			return failure
		case !hasCopy: // RENAMENX has found the new key
			return resp.Int(0)
		}
		if c.s.front.Uptime() > deadline {
			break
		}
	}
	return partlyApplied(oldKeyChanged)
}

// keyMove is the state of a rename.
type keyMove struct {
	conn  *conn
	from  []byte
	write kv.Op // After the first copy, it replaces only the previous copy
}

// tryMove copies and deletes the old key once. It returns false without an error if the old key has changed since
// the read, or if RENAMENX has found the new key.
func (m *keyMove) tryMove() (isMoved bool, failure resp.Value) {
	c := m.conn
	var memory reservation
	defer memory.release(c.Conn)
	read := c.runOp(kv.Op{Key: m.from, Kept: true})
	switch {
	case read.Err != nil:
		return false, notApplied(read.Err)
	case read.Status != kv.OK:
		return false, rediscmd.NoSuchKey
	case !memory.grow(c.Conn, len(read.Item.Value)):
		return false, noMemory
	}
	item := read.Item
	if isStored, failure := m.storeCopy(item); !isStored {
		return false, failure
	}
	remove := kv.Op{Kind: kv.Delete, Key: m.from, Compare: true, CAS: item.CAS, ReadExpiry: item.Expiry}
	// If a client has just extended a short TTL, the copy may have expired. The old key must then stay.
	remove.CompareExpiry = item.Expiry != 0 && item.Expiry < c.s.frontConfig.Now()+minCopyTTL
	switch deleted := c.runOp(remove); {
	case deleted.Err != nil:
		return false, describeFailure(&deleted)
	case deleted.Status == kv.Exists: // The old key has changed since the read, so moveKey copies it again
		return false, resp.Null
	case deleted.Status != kv.OK: // A delete or another rename has come first
		return false, oldKeyChanged
	case deleted.ExpiryBefore != item.Expiry:
		// A client has changed the TTL, which does not change the CAS unique. Update the copy. If every delete
		// compared the TTL instead, a client that keeps extending it could make all attempts fail.
		item.Expiry = deleted.ExpiryBefore
		return m.storeCopy(item)
	}
	return true, resp.Null
}

func (m *keyMove) storeCopy(item kv.Item) (isStored bool, failure resp.Value) {
	op := m.write
	op.Value = item.Value
	op.Flags = item.Flags
	op.Expiry = item.Expiry
	stored := m.conn.runOp(op)
	switch {
	case stored.Err != nil:
		return false, describeFailure(&stored)
	case stored.Status == kv.TooLarge:
		return false, rediscmd.TooLarge
	case stored.Status == kv.NotStored:
		return false, resp.Null
	case stored.Status != kv.OK:
		return false, newKeyChanged
	}
	m.write = kv.Op{Kind: kv.Set, Key: op.Key, Kept: true, Compare: true, CAS: stored.Item.CAS}
	return true, resp.Null
}
