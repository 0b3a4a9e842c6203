package redis

import (
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
)

// Commands run on an in-memory copy of the record (loadRecord). newWrite then turns all their changes into one
// conditional write.

// loadedKey is the state of one key on which procedures run.
type loadedKey struct {
	rediscmd.Key
	loaded        version // Before the first procedure
	explicitTerms []byte  // The index terms that a client stored with the loaded value
}

// load sets the key's raw item, which is the zero Item if the key is absent.
func (k *loadedKey) load(item *kv.Item) {
	if item.Exists() {
		k.Load(item)
		k.loaded = version{cas: item.CAS, expiry: item.Expiry}
		k.explicitTerms, k.Value = terms.SplitRawValue(k.Value)
	}
}

// keepsTerms reports whether the loaded index terms stay with the value. They do if commands have only modified it, and
// not overwritten or deleted it.
func (k *loadedKey) keepsTerms() bool { return len(k.explicitTerms) > 0 && !k.Replaced }

// rawValue returns the value as it is stored; see package terms.
func (k *loadedKey) rawValue() []byte {
	switch {
	case k.keepsTerms():
		return append(terms.AppendExplicit(nil, k.explicitTerms), k.Value...)
	case terms.HasMagicPrefix(k.Value): // It would be mistaken for a value with terms, so it gets an empty list of them
		return append(terms.AppendExplicit(nil, nil), k.Value...)
	}
	return k.Value
}

// hasVersion reports whether the key still is as a client has seen it.
func (k *loadedKey) hasVersion(v version) bool { return k.Changes == 0 && k.loaded == v }

// newWrite returns the operation that stores the changes if the key still has the loaded version. It lacks
// the key.
//
// AwaitsBackup means that the cluster has lost data, which the merge of a backup may restore. A tombstone keeps
// that merge from restoring a deleted key.
func (k *loadedKey) newWrite() (op kv.Op) {
	existed := k.loaded != version{}
	op = kv.Op{Kind: kv.Set, Value: k.Value, Flags: k.Flags, Expiry: k.Expiry}
	switch {
	case !existed && k.Exists:
		op.Kind = kv.Add
	case !existed && k.AwaitsBackup:
		op = kv.Op{Kind: kv.Delete, Compare: true} // Leaves a tombstone if the key is still absent
	case !existed: // The procedures created the key and deleted it, so it must still be absent
		op = rediscmd.NewMetadataRead(nil)
	case !k.Exists:
		op = kv.Op{Kind: kv.Delete}
	case k.keepsTerms():
		op.Value, op.Kept = k.rawValue(), true // Kept marks a value that includes its index terms
	}
	if existed {
		op.Compare, op.CAS = true, k.loaded.cas
		op.CompareExpiry, op.ReadExpiry = true, k.loaded.expiry
		if k.AwaitsBackup && k.Exists && !k.Updated {
			op.NewCAS = k.loaded.cas // Only the expiration time has changed, so a merge must not treat the value as new
		}
	}
	return op
}

// loadedRecord is the state on which the procedures of one record run: a single key, or a group.
type loadedRecord struct {
	key []byte // As in an operation
	// item is the record as one key. If the record holds a group, procedures change group instead.
	item   loadedKey
	group  *loadedGroup
	front  *frontend.Server // Of the process that runs the procedures
	memory replyMemory      // For the running command. The procedure then reserves a copy of its reply.
}

// loadRecord returns the state for the record that op has read or runs on. item is the zero Item if the record
// is absent. Procedures may store values of up to maxValueLen bytes.
func (r *procedureRunner) loadRecord(op *kv.Op, item *kv.Item, maxValueLen int) (*loadedRecord, error) {
	rec := &loadedRecord{key: op.Key, front: r.front}
	rec.memory.consumer = r.memory.Consumer
	rec.item.Env = r.newEnv()
	rec.item.Memory = &rec.memory
	rec.item.MaxValueLen = min(rec.item.MaxValueLen, maxValueLen)
	rec.item.load(item)
	if !op.WholeGroup {
		return rec, nil
	}
	g := &loadedGroup{name: op.Key, top: r.topology(), env: rec.item.Env, used: map[string]*usedKey{}}
	err := groupcmd.CheckSenderLayout(g.top, op) // The topology may have changed since the read was sent
	if err == nil && item.Exists() {
		g.stored, err = g.top.DecodeGroup(item)
	}
	g.size = g.stored.Size()
	rec.group = g
	return rec, err
}

// size returns the size of the record's value.
func (rec *loadedRecord) size() int {
	if rec.group != nil {
		return rec.group.size
	}
	return len(rec.item.Value)
}

// changes counts the writes since the record was loaded.
func (rec *loadedRecord) changes() int {
	if rec.group != nil {
		return rec.group.changes
	}
	return rec.item.Changes
}

func (rec *loadedRecord) exists() bool {
	if rec.group != nil {
		return rec.group.size > hashtag.HeaderLen
	}
	return rec.item.Exists
}

// matchesWatch reports whether every key that proc watches still has its version.
func (rec *loadedRecord) matchesWatch(proc *procedure) (bool, error) {
	for _, w := range proc.watched {
		k := &rec.item
		if rec.group != nil {
			member, err := rec.group.use(withPrefix(proc.keyContext.gatewayPrefix, w.key))
			if err != nil {
				return false, err
			}
			k = &member.loadedKey
		}
		if !k.hasVersion(w.version) {
			return false, nil
		}
	}
	return true, nil
}

// runCommand applies a command, and adds to proc.work. If the record holds a single key, all keys of the
// command must be that key. After an error, the caller must restore a snapshot.
func (rec *loadedRecord) runCommand(proc *procedure, c call) (reply resp.Value, err error) {
	defer rec.memory.release()
	if rec.group != nil {
		reply, err = rec.group.run(proc, c)
	} else {
		reply, err = rec.runOnItem(proc, c)
	}
	if rec.memory.hasFailed() {
		return resp.Null, frontend.ErrNoBufferMemory
	}
	return reply, err
}

func (rec *loadedRecord) runOnItem(proc *procedure, c call) (resp.Value, error) {
	proc.work += len(rec.item.Value)
	if proc.work > maxProcedureWork {
		return resp.Null, errTooMuchWork
	}
	return c.cmd.Run(&rec.item.Key, c.args), nil
}

// snapshot is a state to which a loadedRecord can return.
type snapshot struct {
	item  rediscmd.Key
	group groupSnapshot
}

func (rec *loadedRecord) takeSnapshot() snapshot {
	s := snapshot{item: rec.item.Key}
	if rec.group != nil {
		s.group = rec.group.takeSnapshot()
	}
	return s
}

func (rec *loadedRecord) restore(s *snapshot) {
	rec.item.Key = s.item
	if rec.group != nil {
		rec.group.restore(s.group)
	}
}

// newWrite returns the operation that stores the changes if the record still has the loaded version.
func (rec *loadedRecord) newWrite() kv.Op {
	if rec.group != nil {
		item := &rec.item
		item.Value = rec.group.encode()
		item.Exists = item.Value != nil
		item.Flags = hashtag.Flags
		item.Updated = true
	}
	op := rec.item.newWrite()
	op.Key = rec.key
	op.WholeGroup = rec.group != nil
	return op
}
