package groupcmd

import (
	"slices"

	"unkai"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/wire"
)

// NewMemberDelete returns an operation that deletes some keys of a group, and rewrites the group only once.
func NewMemberDelete(name []byte, keys []unkai.Listed) unkai.Op {
	op := unkai.Op{Kind: unkai.Delete, Key: name, WholeGroup: true}
	// The value starts with the count, so an empty list does not delete the whole group.
	op.Value = wire.AppendList(nil, keys, func(b []byte, k unkai.Listed) []byte { return wire.AppendBytes(b, k.Key) })
	return op
}

// deleteMembers applies the result of NewMemberDelete.
func (a *application) deleteMembers(op *unkai.Op, res *unkai.Result) error {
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
	*res = unkai.Result{Status: unkai.OK, Number: uint64(before - len(a.group.Members))}
	if res.Number > 0 || a.RecordsDeletes {
		a.recordDelete()
		a.storeGroup()
	}
	return nil
}
