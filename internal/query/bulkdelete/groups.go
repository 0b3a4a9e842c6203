package bulkdelete

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"unkai/internal/core/groupcmd"
	"unkai/internal/core/kv"
)

// The delete of a member rewrites its whole group (package hashtag), so one delete for each member takes quadratic
// time. This file removes many members with one operation.

// maxMemberDeletes is the number of keys up to which a group's members are deleted individually. Those deletes share
// a batch with other keys, whereas the delete of a list takes a round trip of its own.
const maxMemberDeletes = 64

// deleteLargeGroups deletes the members of the groups that have many of the keys, which are in hash order. It returns
// the other keys.
func (d *deletion) deleteLargeGroups(ctx context.Context, keys []kv.Listed) (others []kv.Listed, err error) {
	for len(keys) > 0 {
		n := 1
		for n < len(keys) && keys[n].Hash == keys[0].Hash {
			n++
		}
		remaining := keys[:n]
		if n > maxMemberDeletes {
			err = withRetries(ctx, func() (err error) {
				remaining, err = d.deleteMembers(remaining)
				return err
			})
		}
		if err != nil {
			return nil, err
		}
		others = append(others, remaining...)
		keys = keys[n:]
	}
	return others, nil
}

// deleteMembers deletes keys with one operation if they are all in one group. It returns the keys that may remain.
func (d *deletion) deleteMembers(keys []kv.Listed) (remaining []kv.Listed, err error) {
	top := d.topology()
	name := top.GroupOf(keys[0].Key)
	isElsewhere := func(k kv.Listed) bool { return !bytes.Equal(top.GroupOf(k.Key), name) }
	if name == nil || slices.ContainsFunc(keys, isElsewhere) {
		return keys, nil
	}
	b := kv.Batch{Ops: []kv.Op{groupcmd.NewMemberDelete(name, keys)}}
	b.Run(d.Do)
	res := &b.Results[0]
	if res.Status != kv.OK {
		return keys, fmt.Errorf("delete the keys of a hash tag: %w", res.Err)
	}
	d.progress.Deleted += int64(res.Number)
	return nil, nil
}
