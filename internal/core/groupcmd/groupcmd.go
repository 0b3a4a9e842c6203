// Package groupcmd defines the effect of an operation on the record of a group, as package command does for
// the item of a single key. Package hashtag defines groups.
//
// An operation addresses either one member (kv.Op.Member) or the whole group (kv.Op.WholeGroup). A delete of
// the whole group can be restricted to a list of members (NewMemberDelete).
//
// The layout is the mapping of keys to groups (layout.go).
//
// # Invariants
//
//   - Every operation first removes the group's expired members. That counts as a change, so no client sees
//     a miss before the removal is chosen.
//   - Each member has its own CAS unique, which a change of another member does not replace.
//   - The record expires with its last member, and is deleted with it.
//   - An operation is applied only if it has the layout that the round's topology prescribes. A sender with
//     another topology gets an error, never a wrong miss or a write that no later read finds.
package groupcmd

import (
	"bytes"
	"errors"
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Errors for operations that a change of the setting --hash-tags prevents.
var (
	ErrLayoutChanged  = errors.New("--hash-tags has just changed for this key's namespace; try again")
	errLayoutChanging = errors.New("this key's namespace is changing; try again shortly")
)

// Handles reports whether Env.Apply must apply op in place of package command. It includes the operations
// that should have addressed a group, which Apply rejects.
func Handles(top *topology.View, op *kv.Op) bool {
	// A background operation expires or evicts a whole record, whatever it holds.
	return op.UsesGroup() || (top.HasHashTags() && !op.Background && top.IsGrouped(op.Key))
}

// Env holds the inputs of an operation other than the record. ChangedSinceLoss means that the record of the whole group
// has changed since a loss of data. Package command needs it only for the merge of a backup, but here the caller must
// set it for every operation while RecordsDeletes is set.
//
// RecordsDeletes is set if the record's bucket may have lost data. A group must then record its deletes, so that
// the merge of a backup does not restore deleted members.
type Env struct {
	command.Env
	Topology *topology.View
	// Programs may be nil.
	Programs command.Interpreter
}

// Effect describes how an operation changed a record.
type Effect struct {
	command.Effect
	// KeepsMemberValues means that the operation has at most removed members or changed their metadata.
	// Unless the record grows, such an operation may use the space that a full disk reserves for deletes.
	KeepsMemberValues bool
}

// Apply applies op to a record, which is the zero Item if it is absent. It may append the new value to
// scratch, and returns the buffer for reuse. It does not modify the bytes of the old value.
func (env *Env) Apply(record *kv.Item, op *kv.Op, res *kv.Result, scratch []byte) (Effect, []byte) {
	a := application{Env: env, record: record, scratch: scratch}
	err := env.checkLayout(op)
	if err == nil {
		err = a.loadGroup(op)
	}
	switch {
	case err != nil:
	case !op.WholeGroup:
		err = a.applyToMember(op, res)
	case op.Kind == kv.Program:
		err = a.runProgram(op, res)
	case op.Kind == kv.Delete && len(op.Value) > 0:
		err = a.deleteMembers(op, res)
	default:
		err = a.applyToWhole(op, res)
	}
	if err != nil {
		*res = kv.Result{Status: kv.Failed, Err: err}
	}
	// Every change rewrites the record's value, even a touch.
	effect := command.Effect{Changed: a.isChanged, Replaced: a.isChanged}
	return Effect{Effect: effect, KeepsMemberValues: !a.hasNewValue}, a.scratch
}

func (env *Env) checkLayout(op *kv.Op) error {
	switch {
	case op.Member != "":
		return env.checkMember(op.Key, []byte(op.Member), !command.IsReadOnly(op))
	case op.WholeGroup && env.Topology.IsGroupName(op.Key):
		return CheckSenderLayout(env.Topology, op)
	}
	return ErrLayoutChanged
}

// checkMember returns an error unless key belongs to the group with this name. Replicas freeze only the
// records of a changing namespace. The keys of a namespace that is being created still belong to the groups
// of its parent, so the coordinator must freeze them.
func (env *Env) checkMember(name, key []byte, isWrite bool) error {
	switch {
	case !bytes.Equal(env.Topology.GroupOf(key), name):
		return ErrLayoutChanged
	case isWrite && env.Topology.Namespace(key).Change != nil:
		return errLayoutChanging
	}
	return nil
}

// application is the state of one call of Apply.
type application struct {
	*Env
	record      *kv.Item
	group       hashtag.Group // The members of record
	isChanged   bool
	hasNewValue bool // A member is new or overwritten
	scratch     []byte
}

// loadGroup decodes the record, and removes what has expired.
// After a loss of data, an expiration counts as a delete, which the merge of a backup must not undo. If the whole
// record has expired or was deleted since the loss, the group that replaces it records that delete. The exception is an
// expiration that the merge itself finds in an unchanged record, because that expiration time was set before the loss.
func (a *application) loadGroup(op *kv.Op) (err error) {
	isExpirationDelete := !a.IsMergeOfUnchangedKey(op)
	// An expired record may be an ordinary item from before the namespace had hash tags.
	if a.record.Exists() && a.record.Expiry != 0 && a.record.Expiry <= a.Now {
		*a.record = kv.Item{}
		a.isChanged = true
	}
	if !a.record.Exists() {
		if (a.isChanged && isExpirationDelete) || a.ChangedSinceLoss {
			a.recordDelete()
		}
		return nil
	}
	a.group, err = a.Topology.DecodeGroup(a.record)
	if err == nil && a.group.RemoveExpired(a.Now) {
		if isExpirationDelete {
			a.recordDelete()
		}
		a.storeGroup()
	}
	return err
}

// recordDelete records in the group that a member may have been deleted; see hashtag.Group.LossEpoch.
func (a *application) recordDelete() {
	if a.RecordsDeletes {
		a.group.LossEpoch = a.Topology.DataLoss.Epoch
	}
}

// storeGroup replaces the record with the encoding of a.group.
func (a *application) storeGroup() {
	a.isChanged = true
	if len(a.group.Members) == 0 {
		*a.record = kv.Item{}
		return
	}
	start := len(a.scratch)
	a.scratch = a.group.Append(a.scratch)
	*a.record = kv.Item{
		Value:  slices.Clip(a.scratch[start:]),
		Flags:  hashtag.Flags,
		Expiry: a.group.Expiry(),
		CAS:    a.CAS,
	}
}

// applyToMember applies an operation to one key as if that key had its own record.
func (a *application) applyToMember(op *kv.Op, res *kv.Result) error {
	key := []byte(op.Member)
	item := a.group.Get(key)
	env := a.Env.Env
	env.UnseenBytes = 0
	env.ChangedSinceLoss = a.Topology.HasDeletesSinceLoss(&a.group)

	own := *op
	own.Key = key
	own.Member = ""
	var effect command.Effect
	if op.Kind == kv.Program {
		effect, a.scratch = env.ApplyProgram(a.Programs, &item, &own, res, a.scratch)
	} else {
		effect, a.scratch = env.ApplyInPlace(&item, &own, res, a.scratch)
	}
	if !effect.Changed {
		return nil
	}
	if item.Exists() {
		if op.Kind == kv.Program {
			a.compareMember(&a.group, key, &item)
		} else if !effect.KeepsValue(op) {
			a.hasNewValue = true
		}
		a.group.Put(key, item)
	} else {
		a.group.Remove(key)
		a.recordDelete()
	}
	if !a.fits() {
		return hashtag.ErrTooLarge
	}
	a.storeGroup()
	return nil
}

// compareMember records whether a stored member is an overwrite. Programs and writes of the whole group also store
// a member to change its TTL.
func (a *application) compareMember(old *hashtag.Group, key []byte, stored *kv.Item) {
	item := old.Get(key)
	changesOnlyTTL := item.Exists() && item.Expiry != stored.Expiry && bytes.Equal(item.Value, stored.Value)
	if !changesOnlyTTL {
		a.hasNewValue = true
	}
}

func (a *application) fits() bool {
	return hashtag.Fits(len(a.record.Value), a.group.Size(), a.MaxValueLen)
}

// runProgram runs a program on the whole group, and applies its write.
func (a *application) runProgram(op *kv.Op, res *kv.Result) error {
	if a.Programs == nil {
		*res = kv.Result{Status: kv.CannotRun}
		return nil
	}
	output, write, hasWrite := a.Programs.Run(op, *a.record, a.Budget)
	if hasWrite {
		write.Limits = op.Limits
		if err := a.applyToWhole(&write, res); err != nil {
			return err
		}
	}
	*res = output
	return nil
}

// applyToWhole reads, replaces or deletes the record. Its conditions refer to the record's CAS unique.
func (a *application) applyToWhole(op *kv.Op, res *kv.Result) (err error) {
	next := *a.record
	unlimited := *op
	unlimited.Limits = nil // A maximum TTL applies to the changed members, not to the record
	var effect command.Effect
	effect, a.scratch = a.ApplyInPlace(&next, &unlimited, res, a.scratch)
	if !effect.Changed {
		return nil
	}
	old := a.group
	a.group = hashtag.Group{}
	if next.Exists() {
		a.group, err = hashtag.Decode(&next)
	}
	if err == nil {
		err = a.admitChanges(op, &old)
	}
	if err != nil {
		return err
	}
	a.recordDelete() // Even if no member is missing, the client may have deleted a key that was already absent
	a.storeGroup()
	return nil
}

// admitChanges checks the group that op stores in place of old, and completes its changed members.
// A changed member arrives with the CAS unique 0, so Item.Exists is true for the unchanged members.
func (a *application) admitChanges(op *kv.Op, old *hashtag.Group) error {
	for i := range a.group.Members {
		m := &a.group.Members[i]
		if m.Item.Exists() {
			continue
		}
		if err := a.checkMember(op.Key, m.Key, true /* isWrite */); err != nil {
			return err
		}
		a.compareMember(old, m.Key, &m.Item)
		m.Item.CAS = a.CAS
		m.Item.Expiry = command.CapExpiry(op, m.Item.Expiry)
	}
	if !a.fits() {
		return hashtag.ErrTooLarge
	}
	growth := a.group.Size() - len(a.record.Value)
	if op.Limits == nil || len(a.group.Members) == 0 || growth <= 0 {
		return nil
	}
	return op.Limits.AdmitGrowth(op.Key, growth)
}
