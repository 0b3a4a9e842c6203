package command

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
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
	existing := kv.Item{Value: []byte("1"), CAS: 1}
	for _, expiry := range []int64{0, 501, 200} {
		for name, c := range map[string]struct {
			old kv.Item
			op  kv.Op
		}{
			"set":           {op: kv.Op{Kind: kv.Set}},
			"add":           {op: kv.Op{Kind: kv.Add}},
			"new counter":   {op: kv.Op{Kind: kv.Increment, Vivify: true}},
			"new by get":    {op: kv.Op{Kind: kv.Get, Vivify: true}},
			"new by append": {op: kv.Op{Kind: kv.Append, Vivify: true}},
			"cas":           {existing, kv.Op{Kind: kv.Set, Compare: true, CAS: 1}},
			"touch":         {existing, kv.Op{Kind: kv.Touch}},
			"gat":           {existing, kv.Op{Kind: kv.Get, Retouch: true}},
			"incr with TTL": {existing, kv.Op{Kind: kv.Increment, Retouch: true}},
			"invalidate":    {existing, kv.Op{Kind: kv.Delete, Invalidate: true, Retouch: true}},
			"append to old": {kv.Item{CAS: 1, Expiry: expiry}, kv.Op{Kind: kv.Append}},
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
	if out, _ := limitsEnv.Apply(existing, &kv.Op{Limits: fixedLimits{maxExpiry: 500}}, nil); out.Changed {
		t.Error("a plain get changed the item")
	}
}

func TestOnlyGrowthIsRejected(t *testing.T) {
	old := kv.Item{Value: []byte("99"), CAS: 1}
	for _, c := range []struct {
		op   kv.Op
		want kv.Status
	}{
		{kv.Op{Kind: kv.Set, Value: []byte("abc")}, kv.Failed},
		{kv.Op{Kind: kv.Append, Value: []byte("a")}, kv.Failed},
		{kv.Op{Kind: kv.Increment, Delta: 1}, kv.Failed},
		{kv.Op{Kind: kv.Set, Beside: []kv.Item{{Value: []byte("abc")}}}, kv.Failed},
		{kv.Op{Kind: kv.Add, Value: []byte("abc")}, kv.NotStored},
		{kv.Op{Kind: kv.Set, Value: []byte("ab")}, kv.OK},
		{kv.Op{Kind: kv.Decrement, Delta: 1}, kv.OK},
		{kv.Op{Kind: kv.Delete}, kv.OK},
	} {
		c.op.Limits = fixedLimits{}
		item, res := old, kv.Result{}
		effect, _ := limitsEnv.ApplyInPlace(&item, &c.op, &res, nil)
		if res.Status != c.want || c.want == kv.Failed && (effect.Changed || string(item.Value) != "99" || item.CAS != 1 || !errors.Is(res.Err, errNoRoom)) {
			t.Errorf("%+v: %+v, item %+v", c.op, res, item)
		}
	}
}

func TestEvictionIsConditional(t *testing.T) {
	old, cache := kv.Item{Value: []byte("v"), CAS: 1, Expiry: 300}, fixedLimits{evictable: true}
	for name, c := range map[string]struct {
		op   kv.Op
		want kv.Status
	}{
		"chosen version": {kv.Op{Limits: cache, CAS: 1, Expiry: 300}, kv.OK},
		"overwritten":    {kv.Op{Limits: cache, CAS: 2, Expiry: 300}, kv.Exists},
		"touched":        {kv.Op{Limits: cache, CAS: 1, Expiry: 200}, kv.Exists},
		"not a cache":    {kv.Op{Limits: fixedLimits{}, CAS: 1, Expiry: 300}, kv.NotStored},
		"no limits":      {kv.Op{CAS: 1, Expiry: 300}, kv.NotStored},
	} {
		c.op.Kind, c.op.Evict, c.op.Compare = kv.Delete, true, true
		if out, _ := limitsEnv.Apply(old, &c.op, nil); out.Result.Status != c.want || out.Changed != (c.want == kv.OK) {
			t.Errorf("%s: %+v", name, out)
		}
	}
}
