package command_test

import (
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// The value that the merge of a backup has compared can expire before the merge replaces it.
func TestMergeReplacesValueThatHasExpired(t *testing.T) {
	for name, c := range map[string]struct {
		env     command.Env
		isMerge bool
		want    kv.Status
	}{
		"unchanged since the loss": {command.Env{RecordsDeletes: true}, true, kv.OK},
		"changed since the loss":   {command.Env{RecordsDeletes: true, ChangedSinceLoss: true}, true, kv.Miss},
		"loss is acknowledged":     {command.Env{}, true, kv.Miss},
		"a client's swap":          {command.Env{RecordsDeletes: true}, false, kv.Miss},
	} {
		c.env.Now, c.env.CAS, c.env.MaxValueLen = 100, 2, 100
		op := kv.Op{Kind: kv.Set, Value: []byte("saved"), Compare: true, CAS: 1, UnlessDeleted: c.isMerge}
		op.DetectTouch, op.ReadExpiry = true, 100
		out, _ := c.env.Apply(kv.Item{Value: []byte("old"), CAS: 1, Expiry: 100}, &op, nil)
		isRestored := string(out.Item.Value) == "saved" && out.Item.Expiry == 0
		if out.Result.Status != c.want || isRestored != (c.want == kv.OK) {
			t.Errorf("%s: got %v and %+v, want %v", name, out.Result.Status, out.Item, c.want)
		}
	}
}
