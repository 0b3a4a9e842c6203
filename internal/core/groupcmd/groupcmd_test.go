package groupcmd

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

const groupName = "a: {t}"

// fixture is the record of one group in the namespace "a:".
type fixture struct {
	t      *testing.T
	top    *topology.Topology
	env    command.Env
	record kv.Item
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, env: command.Env{Now: 1000, MaxValueLen: 1000}}
	first := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	f.adopt(first, nil)
	f.startChange("a:", true)
	f.commitChange()
	return f
}

func (f *fixture) adopt(next topology.Topology, err error) {
	if err := errors.Join(err, next.Seal()); err != nil {
		f.t.Fatal(err)
	}
	f.top = &next
}

func (f *fixture) startChange(prefix string, hashTags bool) {
	f.adopt(f.top.UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{HashTags: &hashTags}, 0))
}

func (f *fixture) commitChange() {
	f.adopt(f.top.CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: f.top.Epoch}}))
}

// apply applies op to the group's record, unless op has another key.
func (f *fixture) apply(op kv.Op) (res kv.Result, isChanged bool) {
	if op.Key == nil {
		op.Key = []byte(groupName)
	}
	if !Handles(&f.top.View, &op) {
		f.t.Fatalf("%+v is not handled", op)
	}
	f.env.CAS++
	before := f.record
	before.Value = bytes.Clone(before.Value)
	effect, _ := (&Env{Env: f.env, Topology: &f.top.View}).Apply(&f.record, &op, &res, nil)
	if !effect.Changed && !reflect.DeepEqual(before, f.record) {
		f.t.Fatalf("%+v has changed the record without reporting it", op)
	}
	return res, effect.Changed
}

func (f *fixture) expect(op kv.Op, status kv.Status, err error) kv.Result {
	f.t.Helper()
	res, _ := f.apply(op)
	if res.Status != status || !errors.Is(res.Err, err) {
		f.t.Errorf("%+v: got status %d and %v, want %d and %v", op, res.Status, res.Err, status, err)
	}
	return res
}

// Each member must behave like a key with its own record, whatever happens to the others.
func TestMembersBehaveLikeKeys(t *testing.T) {
	f, r := newFixture(t), rand.New(rand.NewPCG(1, 2))
	maybe := func() bool { return r.IntN(4) == 0 }
	model := map[string]kv.Item{}
	for range 20_000 {
		f.env.Now += r.Int64N(3)
		key := "a:{t}" + string(rune('a'+r.IntN(3)))
		item := model[key]
		op := kv.Op{
			Kind: kv.Kind(r.IntN(int(kv.Kinds))), Key: []byte(key), Value: []byte{byte('0' + r.IntN(12))}, Flags: r.Uint32N(3), Delta: 7,
			Compare: maybe(), CAS: item.CAS + r.Uint64N(2), Retouch: maybe(), Vivify: maybe(), Invalidate: maybe(), Meta: maybe(),
		}
		if !maybe() {
			op.Expiry = f.env.Now + r.Int64N(40)
		}
		member := op
		member.Key, member.Member = nil, key
		got, _ := f.apply(member)

		var want kv.Result
		f.env.ApplyInPlace(&item, &op, &want, nil)
		model[key] = item
		got.ExpiryBefore, want.ExpiryBefore = 0, 0 // An operation on another member may have removed an expired item
		sameValue := bytes.Equal(got.Item.Value, want.Item.Value)
		got.Item.Value, want.Item.Value = nil, nil
		if !sameValue || !reflect.DeepEqual(got, want) {
			t.Fatalf("%+v:\n got %+v\nwant %+v", op, got, want)
		}
	}
}

func TestExpirationIsFinal(t *testing.T) {
	f := newFixture(t)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}short", Expiry: 1010}, kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}long", Expiry: 1020}, kv.OK, nil)
	f.env.Now = 1010
	if res, isChanged := f.apply(kv.Op{Member: "a:{t}short"}); res.Status != kv.Miss || !isChanged || f.record.Expiry != 1020 {
		t.Errorf("got %+v, changed %t, and the record %+v", res, isChanged, f.record)
	}
	f.env.Now = 1000 // Another coordinator's clock
	f.expect(kv.Op{Member: "a:{t}short"}, kv.Miss, nil)
	f.expect(kv.Op{Kind: kv.Delete, Member: "a:{t}long"}, kv.OK, nil)
	if f.record.Exists() {
		t.Errorf("an empty group has the record %+v", f.record)
	}
}

func TestFullGroupOnlyShrinks(t *testing.T) {
	f := newFixture(t)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}1", Value: make([]byte, 600)}, kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}2", Value: make([]byte, 600)}, kv.Failed, hashtag.ErrTooLarge)
	f.expect(kv.Op{Member: "a:{t}2"}, kv.Miss, nil)
	f.env.MaxValueLen = 100
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}1", Value: make([]byte, 500)}, kv.OK, nil)
}

func TestSenderWithAnotherTopologyIsRejected(t *testing.T) {
	f := newFixture(t)
	f.expect(kv.Op{Key: []byte("a:{t}k")}, kv.Failed, ErrLayoutChanged)
	f.expect(kv.Op{Kind: kv.Set}, kv.Failed, ErrLayoutChanged) // A client's key that looks like the name

	f.startChange("a:n", false)
	var whole hashtag.Group
	whole.Put([]byte("a:n{t}"), kv.Item{})
	replace := kv.Op{Kind: kv.Set, WholeGroup: true, Flags: hashtag.Flags, Value: whole.Append(nil)}
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}k"}, kv.OK, nil)
	f.expect(kv.Op{Member: "a:n{t}"}, kv.Miss, nil)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:n{t}"}, kv.Failed, errLayoutChanging)
	f.expect(replace, kv.Failed, errLayoutChanging)
	f.commitChange()
	f.expect(kv.Op{Member: "a:n{t}"}, kv.Failed, ErrLayoutChanged)
	f.expect(replace, kv.Failed, ErrLayoutChanged)

	f.startChange("a:", false)
	f.commitChange()
	f.expect(kv.Op{Member: "a:{t}k"}, kv.Failed, ErrLayoutChanged)
	f.expect(kv.Op{WholeGroup: true}, kv.Failed, ErrLayoutChanged)
}

// The merge of a backup adds the members one by one, but must not undo a client's delete.
func TestMergeAfterLossOfData(t *testing.T) {
	f := newFixture(t)
	f.top.DataLoss.Epoch = f.top.Epoch
	f.env.RecordsDeletes = true
	restore := func(key string) kv.Op { return kv.Op{Kind: kv.Add, Member: key, UnlessDeleted: true} }
	f.expect(restore("a:{t}1"), kv.OK, nil)
	f.env.ChangedSinceLoss = true
	f.expect(restore("a:{t}2"), kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Delete, Member: "a:{t}3"}, kv.Miss, nil)
	f.expect(restore("a:{t}3"), kv.Miss, nil)

	f.record = kv.Item{} // A tombstone from after the loss
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}1"}, kv.OK, nil)
	f.expect(restore("a:{t}2"), kv.Miss, nil)
}

// A client may have shortened the TTL since the loss, so the merge must not restore the member. A miss makes
// the merge report the key, and exit with 1.
func TestMergeReportsGroupWithExpiredMember(t *testing.T) {
	f := newFixture(t)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}short", Expiry: 1010}, kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}long"}, kv.OK, nil)
	f.top.DataLoss.Epoch = f.top.Epoch
	f.env.RecordsDeletes = true
	f.env.Now = 1010
	f.expect(kv.Op{Member: "a:{t}long"}, kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Add, Member: "a:{t}short", UnlessDeleted: true}, kv.Miss, nil)
	f.expect(kv.Op{Kind: kv.Add, Member: "a:{t}lost", UnlessDeleted: true}, kv.Miss, nil)
}

// A TTL in a record from before the loss is not a client's delete, so the merge restores the member.
func TestMergeRestoresMemberThatExpiresAfterLoss(t *testing.T) {
	for name, otherExpiry := range map[string]int64{"the group remains": 0, "the group expires": 1010} {
		for _, kind := range []kv.Kind{kv.Add, kv.Set} {
			for isRewritten, want := range map[bool]kv.Status{false: kv.OK, true: kv.Miss} {
				t.Run(name, func(t *testing.T) {
					f := newFixture(t)
					old := f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}short", Expiry: 1010}, kv.OK, nil)
					f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}other", Expiry: otherExpiry}, kv.OK, nil)
					f.top.DataLoss.Epoch = f.top.Epoch
					f.env.RecordsDeletes, f.env.ChangedSinceLoss, f.env.Now = true, isRewritten, 1010
					restore := kv.Op{Kind: kind, Member: "a:{t}short", UnlessDeleted: true}
					restore.Compare, restore.CAS = kind == kv.Set, old.Item.CAS
					f.expect(restore, want, nil)
					f.env.ChangedSinceLoss = true
					f.expect(kv.Op{Kind: kv.Add, Member: "a:{t}lost", UnlessDeleted: true}, want, nil)
				})
			}
		}
	}
}

func TestDeleteOfListedMembers(t *testing.T) {
	f := newFixture(t)
	newDelete := func(keys ...string) kv.Op {
		var listed []kv.Listed
		for _, key := range keys {
			listed = append(listed, kv.Listed{Key: []byte(key)})
		}
		return NewMemberDelete([]byte(groupName), listed)
	}
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}1"}, kv.OK, nil)
	f.expect(kv.Op{Kind: kv.Set, Member: "a:{t}2"}, kv.OK, nil)
	f.expect(newDelete(), kv.OK, nil)
	f.expect(newDelete("a:{t}2", "a:{other}2"), kv.Failed, ErrLayoutChanged)
	if res := f.expect(newDelete("a:{t}1", "a:{t}3"), kv.OK, nil); res.Number != 1 {
		t.Errorf("deleted %d members, want 1", res.Number)
	}
	f.expect(kv.Op{Member: "a:{t}1"}, kv.Miss, nil)
	f.expect(kv.Op{Member: "a:{t}2"}, kv.OK, nil)
}
