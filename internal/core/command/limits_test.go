package command

import (
	"errors"
	"testing"

	"unkai"
)

var errNoRoom = errors.New("no room")

type fixedLimits struct {
	maxExpiry int64
	room      int
	evictable bool
}

func (l fixedLimits) MaxExpiry([]byte) int64  { return l.maxExpiry }
func (l fixedLimits) IsEvictable([]byte) bool { return l.evictable }

func (l fixedLimits) AdmitGrowth(_ []byte, bytes int) error {
	if bytes > l.room {
		return errNoRoom
	}
	return nil
}

var limitsEnv = Env{Now: 100, CAS: 9, MaxValueLen: 100}

func TestEveryWriteIsCapped(t *testing.T) {
	existing := unkai.Item{Value: []byte("1"), CAS: 1}
	for _, expiry := range []int64{0, 501, 200} {
		for name, c := range map[string]struct {
			old unkai.Item
			op  unkai.Op
		}{
			"set":           {op: unkai.Op{Kind: unkai.Set}},
			"add":           {op: unkai.Op{Kind: unkai.Add}},
			"new counter":   {op: unkai.Op{Kind: unkai.Increment, Vivify: true}},
			"new by get":    {op: unkai.Op{Kind: unkai.Get, Vivify: true}},
			"new by append": {op: unkai.Op{Kind: unkai.Append, Vivify: true}},
			"cas":           {existing, unkai.Op{Kind: unkai.Set, Compare: true, CAS: 1}},
			"touch":         {existing, unkai.Op{Kind: unkai.Touch}},
			"gat":           {existing, unkai.Op{Kind: unkai.Get, Retouch: true}},
			"incr with TTL": {existing, unkai.Op{Kind: unkai.Increment, Retouch: true}},
			"invalidate":    {existing, unkai.Op{Kind: unkai.Delete, Invalidate: true, Retouch: true}},
			"append to old": {unkai.Item{CAS: 1, Expiry: expiry}, unkai.Op{Kind: unkai.Append}},
		} {
			c.op.Key, c.op.Expiry, c.op.VivifyExpiry, c.op.Limits = []byte("k"), expiry, expiry, fixedLimits{maxExpiry: 500, room: 99}
			want := int64(500)
			if expiry == 200 {
				want = expiry
			}
			if out, _ := limitsEnv.Apply(c.old, &c.op, nil); !out.Changed || out.Item.Expiry != want || out.Result.Item.Expiry != want {
				t.Errorf("%s with expiry %d: %+v", name, expiry, out)
			}
		}
	}
	if out, _ := limitsEnv.Apply(existing, &unkai.Op{Limits: fixedLimits{maxExpiry: 500}}, nil); out.Changed {
		t.Error("a plain get changed the item")
	}
}

func TestOnlyGrowthIsRejected(t *testing.T) {
	old := unkai.Item{Value: []byte("99"), CAS: 1}
	for _, c := range []struct {
		op   unkai.Op
		want unkai.Status
	}{
		{unkai.Op{Kind: unkai.Set, Value: []byte("abc")}, unkai.Failed},
		{unkai.Op{Kind: unkai.Append, Value: []byte("a")}, unkai.Failed},
		{unkai.Op{Kind: unkai.Increment, Delta: 1}, unkai.Failed},
		{unkai.Op{Kind: unkai.Set, Beside: []unkai.Item{{Value: []byte("abc")}}}, unkai.Failed},
		{unkai.Op{Kind: unkai.Add, Value: []byte("abc")}, unkai.NotStored},
		{unkai.Op{Kind: unkai.Set, Value: []byte("ab")}, unkai.OK},
		{unkai.Op{Kind: unkai.Decrement, Delta: 1}, unkai.OK},
		{unkai.Op{Kind: unkai.Delete}, unkai.OK},
	} {
		c.op.Limits = fixedLimits{}
		item, res := old, unkai.Result{}
		effect, _ := limitsEnv.ApplyInPlace(&item, &c.op, &res, nil)
		if res.Status != c.want || c.want == unkai.Failed && (effect.Changed || string(item.Value) != "99" || item.CAS != 1 || !errors.Is(res.Err, errNoRoom)) {
			t.Errorf("%+v: %+v, item %+v", c.op, res, item)
		}
	}
}

func TestEvictionIsConditional(t *testing.T) {
	old, cache := unkai.Item{Value: []byte("v"), CAS: 1, Expiry: 300}, fixedLimits{evictable: true}
	for name, c := range map[string]struct {
		op   unkai.Op
		want unkai.Status
	}{
		"chosen version": {unkai.Op{Limits: cache, CAS: 1, Expiry: 300}, unkai.OK},
		"overwritten":    {unkai.Op{Limits: cache, CAS: 2, Expiry: 300}, unkai.Exists},
		"touched":        {unkai.Op{Limits: cache, CAS: 1, Expiry: 200}, unkai.Exists},
		"not a cache":    {unkai.Op{Limits: fixedLimits{}, CAS: 1, Expiry: 300}, unkai.NotStored},
		"no limits":      {unkai.Op{CAS: 1, Expiry: 300}, unkai.NotStored},
	} {
		c.op.Kind, c.op.Evict, c.op.Compare = unkai.Delete, true, true
		if out, _ := limitsEnv.Apply(old, &c.op, nil); out.Result.Status != c.want || out.Changed != (c.want == unkai.OK) {
			t.Errorf("%s: %+v", name, out)
		}
	}
}
