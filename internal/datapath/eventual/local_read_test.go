package eventual

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A read returns siblings if it or its namespace asks for them, and no values with NoValue. Siblings have their index
// terms only with Kept. The local record and a fetch give the same result.
func TestFormOfReadResult(t *testing.T) {
	raw := string(terms.AppendExplicit(nil, []byte("a=1"))) + "loser"
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.plant(raw, 0, 1, 2)
		time.Sleep(time.Second)
		s.plant("winner", 0, 1, 2)
		for _, isDefault := range []bool{false, true} {
			s.install(seal(s.top.UpdateNamespace([]byte("k"), topology.NamespaceUpdate{Siblings: &isDefault}, 0)))
			for flags := range 32 {
				op := kv.Op{Siblings: flags&1 != 0, Meta: flags&2 != 0, Kept: flags&4 != 0, NoValue: flags&8 != 0}
				if s.self.watch.disruptions.Add(1); flags&16 != 0 {
					s.trust()
				}
				want := "winner"
				switch wantsSiblings := op.Siblings || (isDefault && !op.Meta); {
				case op.NoValue:
					want = "(empty)"
				case wantsSiblings && op.Kept:
					want = joinValues([]kv.Item{{Value: []byte(raw)}, {Value: []byte("winner")}})
				case wantsSiblings:
					want = "loser,winner"
				}
				if got := valuesOf(s.mustRun(op)); got != want {
					t.Errorf("default: %t, flags %05b: got %q, want %q", isDefault, flags, got, want)
				}
			}
		}
		if res := s.mustRun(setOp("v")); res.Item.Value != nil || res.Siblings != nil {
			t.Errorf("a write has returned %+v", res)
		}
		s.self.watch.disruptions.Add(1)
		if res := s.mustRun(kv.Op{Siblings: true}); res.Siblings != nil {
			t.Errorf("without a conflict: got %+v", res)
		}
	})
}

// A read of the local record reports a conflict only between visible values, and a flush only of an item.
func TestLocalReadOfEachKindOfRecord(t *testing.T) {
	flush := func(s *scenario) { s.install(seal(s.top.Flush(), nil)) }
	plant := func(s *scenario) { s.plant("v", 0) }
	remove := func(s *scenario) { s.mustRun(kv.Op{Kind: kv.Delete}) }
	leftover := func(s *scenario) {
		s.self.store.Write(&store.Write{
			Bucket: s.bucket, Hash: s.hash(), Key: []byte(s.key), Callback: writeCallbackFunc(func(*store.Write) {}),
			Record: store.Record{Ballot: 1, Promise: 1, Epoch: s.top.Epoch, Item: kv.Item{CAS: 1}},
		})
	}
	removeConcurrently := func(s *scenario) {
		record := s.newRecord(1, "")
		record.Versions[0].Tombstone, record.Versions[0].Item = true, kv.Item{}
		s.mergeInto(s.storeAt(0), record)
	}
	type steps = []func(*scenario)
	for name, tc := range map[string]struct {
		steps     steps
		want      string
		isFlushed bool
	}{
		"value":                     {steps{plant}, "v", false},
		"siblings":                  {steps{plant, plant}, "v,v", false},
		"value and delete":          {steps{plant, removeConcurrently}, "v", false},
		"concurrent deletes":        {steps{removeConcurrently, removeConcurrently}, "", false},
		"flushed value":             {steps{plant, flush}, "", true},
		"flushed tombstone":         {steps{plant, remove, flush}, "", false},
		"flushed value and sibling": {steps{plant, flush, plant}, "v", false},
		"strong leftover":           {steps{leftover}, "", false},
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			for _, step := range tc.steps {
				step(s)
			}
			var conflicts int64
			s.self.cfg.OnConflict = func([]byte) { conflicts++ }
			s.trust()
			res, _ := s.run(kv.Op{Siblings: true})
			if res.Err != nil || valuesOf(res) != tc.want || res.Flushed != tc.isFlushed {
				t.Errorf("%s: got %+v", name, res)
			}
			if want := map[string]int64{"v,v": 1}[tc.want]; conflicts != want || s.self.Stats().SiblingReads != want {
				t.Errorf("%s: got %d conflicts and %+v", name, conflicts, s.self.Stats())
			}
		})
	}
}

// A read that finds an expired item, or that sets a TTL, changes the record on all replicas.
func TestReadThatChangesItemIsReplicated(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.trust()
		s.mustRun(setOp("v"))
		s.mustRun(kv.Op{Retouch: true, Expiry: now() + 1000})
		time.Sleep(time.Second)
		if res, _ := s.run(kv.Op{}); res.Status != kv.Miss || s.valuesAt(0)+s.valuesAt(1) != "" {
			t.Errorf("got %+v, and the replicas have %q and %q", res, s.valuesAt(0), s.valuesAt(1))
		}
	})
}

// No read returns an expired sibling, whether it is the winner or not. The read removes it from all replicas.
func TestReadRemovesExpiredSibling(t *testing.T) {
	for _, order := range [][]string{{"expiring", "lasting"}, {"lasting", "expiring"}} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			for _, value := range order {
				record := s.newRecord(1, value)
				if value == "expiring" {
					record.Versions[0].Item.Expiry = now() + 1000
				}
				for position := range 3 {
					s.mergeInto(s.storeAt(position), record)
				}
			}
			time.Sleep(time.Second)
			s.trust()
			if got := valuesOf(s.mustRun(kv.Op{Siblings: true})); got != "lasting" {
				t.Errorf("%q: got %q", order, got)
			}
			if got := s.valuesAt(0) + "/" + s.valuesAt(1); got != "lasting/lasting" {
				t.Errorf("%q: the replicas have %q", order, got)
			}
		})
	}
}

// failsSecondGet is a store whose second Get overwrites the caller's buffer and fails.
type failsSecondGet struct {
	store.Engine
	calls int
}

func (e *failsSecondGet) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	if e.calls++; e.calls == 2 {
		clear(dst[:cap(dst)])
		return store.ReadResult{}, dst, errInjected
	}
	return e.Engine.Get(b, hash, key, dst, a)
}

// If the removal of an expired sibling fails, the read returns the value that it has found. That value must not be in
// a buffer that another request reuses.
func TestReadKeepsValueIfRemovalOfSiblingFails(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		expiring := s.newRecord(1, "expiring")
		expiring.Versions[0].Item.Expiry = now() + 1000
		s.mergeInto(s.storeAt(0), expiring)
		s.plant("lasting", 0)
		time.Sleep(time.Second)
		engine := &failsSecondGet{Engine: s.self.store}
		s.self.cfg.Local = replica.New(engine, s.self.id, func() *topology.View { return &s.top.View })
		s.trust()
		if got := valuesOf(s.mustRun(kv.Op{})); got != "lasting" || engine.calls != 2 {
			t.Errorf("got %q after %d reads of the store", got, engine.calls)
		}
	})
}

// After a restart, a read is what makes the status report a key that nears the limit on siblings.
func TestReadReportsCrowdedKey(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.install(s.withSettings(topology.NamespaceUpdate{Local: new(true)}))
		var crowded causal.Record
		for i := range kv.MaxBeside / 4 {
			crowded = causal.Merge(crowded, s.newRecord(1, fmt.Sprint(i)))
		}
		encoded, _ := store.EncodeCausal(&crowded, nil)
		s.self.store.Write(&store.Write{
			Bucket: s.bucket, Hash: s.hash(), Key: []byte(s.key), Record: encoded,
			Callback: writeCallbackFunc(func(*store.Write) {}),
		})
		if s.mustRun(kv.Op{}); len(s.self.cfg.Local.CrowdedKeys()) != 1 {
			t.Errorf("got %+v", s.self.cfg.Local.CrowdedKeys())
		}
	})
}

// A read that fetches the key reports a conflict too. A write and a repair do not.
func TestFetchingReadReportsConflict(t *testing.T) {
	runScenario(t, 3, 2, 1, func(t *testing.T, s *scenario) {
		var conflicts int64
		s.self.cfg.OnConflict = func([]byte) { conflicts++ }
		s.plant("a", 1)
		s.mustRun(kv.Op{})
		s.plant("b", 2)
		s.mustRun(kv.Op{})
		s.run(kv.Op{Kind: kv.Add})
		if err := s.self.EnsureReplicated(s.keys()); err != nil || conflicts != 1 || s.self.Stats().SiblingReads != 1 {
			t.Errorf("got %d conflicts, %+v and %v", conflicts, s.self.Stats(), err)
		}
	})
}
