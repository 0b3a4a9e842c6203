package observable_test

import (
	"reflect"
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/store"
)

// excluded has the fields of a stored record that no copy preserves, with the reason.
var excluded = map[string]string{
	"Ballot":     "orders the versions within one cluster",
	"Promise":    "is the state of consensus",
	"Epoch":      "refers to the cluster's topology",
	"Tombstone":  "means that there is no item",
	"CausalMeta": "is observable only as the siblings, each of which is an Item",
	"Item.CAS":   "is valid only in the cluster that assigned it",
	"Item.Won":   "is the right of one client",
}

// setToNonZero changes a field that has its zero value.
func setToNonZero(t *testing.T, name string, field reflect.Value) {
	switch {
	case field.CanInt():
		field.SetInt(1)
	case field.CanUint():
		field.SetUint(1)
	case field.Kind() == reflect.Bool:
		field.SetBool(true)
	case field.Type() == reflect.TypeFor[[]byte]():
		field.SetBytes([]byte{1})
	default:
		t.Fatalf("the test cannot change %s, whose type is %v", name, field.Type())
	}
}

func TestEveryFieldOfARecordIsIncludedOrExcluded(t *testing.T) {
	fields := map[string][]int{}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[store.Record]()) {
		if f.Name != "Item" {
			fields[f.Name] = f.Index
			continue
		}
		for _, inner := range reflect.VisibleFields(f.Type) {
			fields["Item."+inner.Name] = []int{f.Index[0], inner.Index[0]}
		}
	}
	for name := range excluded {
		if fields[name] == nil {
			t.Errorf("the excluded field %s does not exist", name)
		}
	}
	for name, index := range fields {
		var r store.Record
		setToNonZero(t, name, reflect.ValueOf(&r).Elem().FieldByIndex(index))
		v, isValue := observable.Of(&r.Item)
		isCopied := !reflect.DeepEqual(v.Item(), kv.Item{})
		isInDigest := isValue && observable.Digest(r.Item) != observable.Digest(kv.Item{})
		switch _, isExcluded := excluded[name]; {
		case isExcluded && (isCopied || isInDigest):
			t.Errorf("%s is both included and excluded", name)
		case !isExcluded && (!reflect.DeepEqual(v.Item(), r.Item) || !isInDigest):
			t.Errorf("add %s to observable.Value, to backups and to exports, or list it as excluded", name)
		}
	}
}

func TestOnlyAVivifiedItemIsAPlaceholder(t *testing.T) {
	env := command.Env{Now: 1, CAS: 1, MaxValueLen: 10}
	vivify := kv.Op{Kind: kv.Get, Meta: true, Vivify: true, VivifyExpiry: 100}
	recache := kv.Op{Kind: kv.Get, Meta: true, Recache: 200}
	for name, test := range map[string]struct {
		ops     []kv.Op
		isValue bool
	}{
		"vivified":       {[]kv.Op{vivify}, false},
		"filled":         {[]kv.Op{vivify, {Kind: kv.Set, Value: []byte("v")}}, true},
		"empty":          {[]kv.Op{{Kind: kv.Set}}, true},
		"being recached": {[]kv.Op{{Kind: kv.Set, Value: []byte("v"), Expiry: 100}, recache}, true},
		"empty and stale": {
			[]kv.Op{{Kind: kv.Set}, {Kind: kv.Delete, Invalidate: true}, recache}, true,
		},
	} {
		var it kv.Item
		for i := range test.ops {
			out, _ := env.Apply(it, &test.ops[i], nil)
			it = out.Item
		}
		if _, isValue := observable.Of(&it); isValue != test.isValue {
			t.Errorf("%s: isValue is %v for %+v", name, isValue, it)
		}
	}
}

func TestSiblingReplacesAPlaceholder(t *testing.T) {
	placeholder, value := kv.Item{CAS: 1, Won: true}, kv.Item{CAS: 1, Value: []byte("v")}
	k := kv.Listed{Item: placeholder, Siblings: []kv.Item{value, placeholder}}
	if !observable.RemovePlaceholders(&k) || !reflect.DeepEqual(k.Item, value) || len(k.Siblings) > 0 {
		t.Errorf("got %+v", k)
	}
	if observable.RemovePlaceholders(&kv.Listed{Item: placeholder}) {
		t.Error("a placeholder remains")
	}
	if observable.Digest(placeholder, value) != observable.Digest(value) {
		t.Error("a placeholder changes the digest")
	}
}
