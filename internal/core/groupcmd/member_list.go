package groupcmd

import (
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// NewMemberDelete returns an operation that deletes some keys of a group, and rewrites the group only once.
func NewMemberDelete(name []byte, keys []kv.Listed) kv.Op {
	op := kv.Op{Kind: kv.Delete, Key: name, WholeGroup: true}
	// The value starts with the count, so an empty list does not delete the whole group.
	op.Value = wire.AppendList(nil, keys, func(b []byte, k kv.Listed) []byte { return wire.AppendBytes(b, k.Key) })
	return op
}

// deleteMembers applies the result of NewMemberDelete.
func (a *application) deleteMembers(op *kv.Op, res *kv.Result) error {
	r := wire.NewReader(op.Value)
	keys := wire.ReadList(r, 1, len(op.Value), r.Bytes)
	if err := r.Finish(); err != nil {
		return err
	}
	isListed := make(map[string]bool, len(keys))
	for _, key := range keys {
		if err := a.checkMember(op.Key, key, true /* isWrite */); err != nil {
			return err
		}
		isListed[string(key)] = true
	}
	before := len(a.group.Members)
	a.group.Members = slices.DeleteFunc(a.group.Members, func(m hashtag.Member) bool { return isListed[string(m.Key)] })
	*res = kv.Result{Status: kv.OK, Number: uint64(before - len(a.group.Members))}
	// RecordsDeletes means that the bucket may have lost data. The delete is then recorded even if no key existed, so
	// that the merge of a backup does not restore the keys.
	if res.Number > 0 || a.RecordsDeletes {
		a.recordDelete()
		a.storeGroup()
	}
	return nil
}
