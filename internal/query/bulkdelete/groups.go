package bulkdelete

import (
	"context"

	"unkai"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/topology"
)

// The delete of a member rewrites its whole group (package hashtag), so one delete for each member takes quadratic
// time. This file removes many members with one operation.

// maxMemberDeletes is the number of keys up to which a group's members are deleted individually. Those deletes share
// a batch with other keys, whereas that operation takes a round trip of its own.
const maxMemberDeletes = 64

// deleteLargeGroups deletes the members of the groups that have many of the keys, which are in hash order. It returns
// the other keys, including those of a failed operation. Their individual deletes retry and report any error.
func (d *deletion) deleteLargeGroups(ctx context.Context, keys []unkai.Listed) (others []unkai.Listed) {
	for len(keys) > 0 {
		n := 1
		for n < len(keys) && keys[n].Hash == keys[0].Hash {
			n++
		}
		if n <= maxMemberDeletes || ctx.Err() != nil || !d.tryDeleteMembers(keys[:n]) {
			others = append(others, keys[:n]...)
		}
		keys = keys[n:]
	}
	return others
}

// tryDeleteMembers deletes keys with one operation. It returns false if they may remain, or are not all in one group.
func (d *deletion) tryDeleteMembers(keys []unkai.Listed) bool {
	top := d.topology()
	name := top.GroupOf(keys[0].Key)
	if name == nil || top.FeatureLevel() < topology.MemberListLevel {
		return false
	}
	b := unkai.Batch{Ops: []unkai.Op{groupcmd.NewMemberDelete(name, keys)}}
	b.Run(d.Do)
	d.progress.Deleted += int64(b.Results[0].Number)
	return b.Results[0].Status == unkai.OK
}
