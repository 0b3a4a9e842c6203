package lincheck_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/tools/lincheck"
)

func set(v string) kv.Op {
	return kv.Op{Kind: kv.Set, Key: []byte("k"), Value: []byte(v)}
}

func found(v string, cas uint64) kv.Result {
	return kv.Result{Status: kv.OK, Item: kv.Item{Value: []byte(v), CAS: cas}}
}

func ok(cas uint64) kv.Result {
	return kv.Result{Status: kv.OK, Item: kv.Item{CAS: cas}}
}

var get = kv.Op{Key: []byte("k")}

// event is one operation of a scripted history.
type event struct {
	op  kv.Op
	res kv.Result
	// until is the index of the event before which the operation ends. With 0 it ends immediately.
	until int
}

func TestCheckLinearizability(t *testing.T) {
	miss := kv.Result{Status: kv.Miss}
	doubt, exists := kv.Result{Status: kv.InDoubt}, kv.Result{Status: kv.Exists}
	compared := func(v string, unique uint64) kv.Op {
		op := set(v)
		op.Compare, op.CAS = true, unique
		return op
	}
	cas := compared("c", 1)
	invalidating := func(v string, unique uint64) kv.Op {
		op := compared(v, unique)
		op.Invalidate = true
		return op
	}
	appendAnyCAS := compared("d", 0)
	appendAnyCAS.Kind = kv.Append
	metaGet := get
	metaGet.Meta = true
	renews := found("c", 12)
	renews.Won = true
	for name, c := range map[string]struct {
		want   bool
		events []event
	}{
		"sequential":                    {true, []event{{op: set("a"), res: ok(1)}, {op: get, res: found("a", 1)}}},
		"a lost write":                  {false, []event{{op: set("a"), res: ok(1)}, {op: get, res: miss}}},
		"a stale read":                  {false, []event{{op: set("a"), res: ok(1)}, {op: set("b"), res: ok(2)}, {op: get, res: found("a", 1)}}},
		"concurrent read sees write":    {true, []event{{op: set("a"), res: ok(1), until: 2}, {op: get, res: found("a", 1)}, {op: get, res: found("a", 1)}}},
		"concurrent read misses write":  {true, []event{{op: set("a"), res: ok(1), until: 2}, {op: get, res: miss}, {op: get, res: found("a", 1)}}},
		"write seen, then missed":       {false, []event{{op: set("a"), res: ok(1), until: 3}, {op: get, res: found("a", 1)}, {op: get, res: miss}}},
		"a wrong unique":                {false, []event{{op: set("a"), res: ok(1)}, {op: get, res: found("a", 2)}}},
		"cas":                           {true, []event{{op: set("a"), res: ok(1)}, {op: cas, res: ok(2)}, {op: get, res: found("c", 2)}}},
		"a false EXISTS":                {false, []event{{op: set("a"), res: ok(1)}, {op: cas, res: kv.Result{Status: kv.Exists}}}},
		"two cas on one unique":         {false, []event{{op: set("a"), res: ok(1)}, {op: cas, res: ok(2)}, {op: cas, res: ok(3)}}},
		"in doubt and applied":          {true, []event{{op: set("a"), res: ok(1)}, {op: set("b"), res: kv.Result{Status: kv.InDoubt}}, {op: get, res: found("b", 9)}}},
		"in doubt and not applied":      {true, []event{{op: set("a"), res: ok(1)}, {op: set("b"), res: kv.Result{Status: kv.InDoubt}}, {op: get, res: found("a", 1)}}},
		"in doubt, applied, and undone": {false, []event{{op: set("a"), res: ok(1)}, {op: set("b"), res: kv.Result{Status: kv.InDoubt}}, {op: get, res: found("b", 9)}, {op: get, res: found("a", 1)}}},
		"failed write is visible":       {false, []event{{op: set("a"), res: kv.Result{Status: kv.Failed}}, {op: get, res: found("a", 1)}}},
		"counted once":                  {true, []event{{op: kv.Op{Kind: kv.Increment, Key: []byte("k"), Delta: 1, Vivify: true, Initial: 1}, res: kv.Result{Status: kv.OK, Number: 1, Item: kv.Item{CAS: 3}}}, {op: get, res: found("1", 3)}}},
		// The CAS unique of a write in doubt is unknown, so a later cas may match it.
		"cas in doubt matches unknown unique": {true, []event{{op: set("a"), res: doubt}, {op: compared("b", 9), res: doubt}, {op: get, res: found("b", 10)}}},
		"cas in doubt is not applied":         {true, []event{{op: set("a"), res: doubt}, {op: compared("b", 9), res: doubt}, {op: get, res: found("a", 9)}}},
		"two cas in doubt are applied":        {true, []event{{op: set("a"), res: doubt}, {op: compared("b", 9), res: doubt}, {op: compared("c", 11), res: doubt}, {op: get, res: found("c", 12)}}},
		"cas in doubt on wrong unique":        {false, []event{{op: set("a"), res: ok(1)}, {op: compared("b", 9), res: doubt}, {op: get, res: found("b", 10)}}},
		"two cas match one unknown unique":    {false, []event{{op: set("a"), res: doubt}, {op: compared("b", 9), res: ok(10)}, {op: compared("c", 9), res: ok(12)}}},
		"read reveals unique before cas":      {false, []event{{op: set("a"), res: doubt}, {op: get, res: found("a", 8)}, {op: compared("b", 9), res: doubt}, {op: get, res: found("b", 10)}}},
		"invalidate below unknown unique":     {true, []event{{op: set("a"), res: doubt}, {op: invalidating("c", 5), res: ok(12)}, {op: metaGet, res: renews}}},
		"invalidate at unknown unique":        {true, []event{{op: set("a"), res: doubt}, {op: invalidating("c", 5), res: ok(12)}, {op: metaGet, res: found("c", 12)}}},
		"invalidate at known unique":          {false, []event{{op: set("a"), res: ok(5)}, {op: invalidating("c", 5), res: ok(12)}, {op: metaGet, res: renews}}},
		"invalidate above unknown unique":     {true, []event{{op: set("a"), res: doubt}, {op: invalidating("c", 99), res: exists}, {op: get, res: found("a", 9)}}},
		"append with cas 0":                   {true, []event{{op: set("a"), res: doubt}, {op: appendAnyCAS, res: ok(12)}, {op: get, res: found("ad", 12)}}},
		"cas misses unknown unique":           {true, []event{{op: set("a"), res: doubt}, {op: compared("b", 9), res: exists}, {op: get, res: found("a", 8)}}},
		"increment in doubt applied twice": {false, []event{
			{op: set("1"), res: ok(1)},
			{op: kv.Op{Kind: kv.Increment, Key: []byte("k"), Delta: 1}, res: kv.Result{Status: kv.InDoubt}},
			{op: get, res: found("3", 9)},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var h lincheck.History
			ends := map[int][]func(){}
			for i, e := range c.events {
				for _, end := range ends[i] {
					end()
				}
				end := h.StartOp(i, e.op)
				if e.until == 0 {
					end(e.res)
				} else {
					ends[e.until] = append(ends[e.until], func() { end(e.res) })
				}
			}
			for _, end := range ends[len(c.events)] {
				end()
			}
			v := h.Check(time.Minute)
			if v.Linearizable != c.want || v.TimedOut {
				t.Errorf("linearizable %v, timed out %v", v.Linearizable, v.TimedOut)
			}
			var page bytes.Buffer
			if err := v.WriteHTML(&page); err != nil || !strings.Contains(page.String(), "<html") {
				t.Errorf("no HTML visualization: %v", err)
			}
		})
	}
}
