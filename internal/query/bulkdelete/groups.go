package bulkdelete

import (
	"bytes"
	"context"
	"slices"

	"unkai"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/hashtag"
)

// The delete of a member rewrites its whole group (package hashtag), so one delete for each member takes quadratic
// time. This file removes many members with one read and one conditional write of the group.

// maxMemberDeletes is the number of keys up to which a group's members are deleted individually. Those deletes share
// a batch with other keys, whereas a rewrite takes two round trips of its own.
const maxMemberDeletes = 64

// deleteLargeGroups deletes the members of the groups that have many of the keys, which are in hash order. It returns
// the other keys.
func (d *deletion) deleteLargeGroups(ctx context.Context, keys []unkai.Listed) (others []unkai.Listed, err error) {
	for len(keys) > 0 {
		n := 1
		for n < len(keys) && keys[n].Hash == keys[0].Hash {
			n++
		}
		remaining, err := d.deleteMembers(ctx, keys[:n])
		if err != nil {
			return nil, err
		}
		others = append(others, remaining...)
		keys = keys[n:]
	}
	return others, nil
}

// deleteMembers deletes keys with one hash until few remain, and returns those.
//
// A rewrite fails if a client writes to the group at the same time, which can happen every time. One batch of
// individual deletes therefore follows each failure. They cannot conflict, and they retry and report any error.
func (d *deletion) deleteMembers(ctx context.Context, keys []unkai.Listed) (remaining []unkai.Listed, err error) {
	for len(keys) > maxMemberDeletes {
		if ctx.Err() == nil && d.rewriteGroup(keys) {
			return nil, nil
		}
		n := min(len(keys), batchKeys)
		if err := d.deleteBatch(ctx, keys[:n]); err != nil {
			return nil, err
		}
		keys = keys[n:]
	}
	return keys, nil
}

// rewriteGroup removes keys from their group. It returns false if they may remain, or are not all in one group.
func (d *deletion) rewriteGroup(keys []unkai.Listed) bool {
	top := d.topology()
	name := top.GroupOf(keys[0].Key)
	isListed := make(map[string]bool, len(keys))
	for i := range keys {
		if name == nil || !bytes.Equal(top.GroupOf(keys[i].Key), name) {
			return false
		}
		isListed[string(keys[i].Key)] = true
	}
	layout := groupcmd.LayoutDigest(top, name)
	read := d.runOp(unkai.Op{Kind: unkai.Get, Key: name, WholeGroup: true, Delta: layout, Kept: true, NoBump: true})
	if read.Status != unkai.OK {
		return read.Status == unkai.Miss
	}
	group, err := top.DecodeGroup(&read.Item)
	if err != nil {
		return false
	}
	before := len(group.Members)
	group.Members = slices.DeleteFunc(group.Members, func(m hashtag.Member) bool { return isListed[string(m.Key)] })

	write := unkai.Op{Kind: unkai.Delete, Key: name, WholeGroup: true, Delta: layout, Compare: true, CAS: read.Item.CAS}
	if len(group.Members) > 0 {
		write.Kind = unkai.Set
		write.Value = group.Append(nil)
		write.Flags = hashtag.Flags
	}
	if d.runOp(write).Status != unkai.OK {
		return false
	}
	d.progress.Deleted += int64(before - len(group.Members))
	return true
}

func (d *deletion) runOp(op unkai.Op) unkai.Result {
	b := unkai.Batch{Ops: []unkai.Op{op}}
	d.Do(&b)
	return b.Results[0]
}
