package access

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
)

func newGrant(perm Permission, prefixes ...string) *Grant {
	g := &Grant{Permissions: perm}
	for _, p := range prefixes {
		g.Prefixes = append(g.Prefixes, []byte(p))
	}
	return g
}

func TestRequiredPermissions(t *testing.T) {
	for want, ops := range map[Permission][]kv.Op{
		Read:  {{Kind: kv.Get}, {Kind: kv.Get, NoValue: true, Compare: true}},
		Write: {{Kind: kv.Set}, {Kind: kv.Add}, {Kind: kv.Replace}, {Kind: kv.Append}, {Kind: kv.Prepend}, {Kind: kv.Delete}, {Kind: kv.Touch}},
		Read | Write: {
			{Kind: kv.Increment}, {Kind: kv.Decrement}, {Kind: kv.Get, Retouch: true}, {Kind: kv.Get, Vivify: true}, {Kind: kv.Get, Recache: 1},
		},
	} {
		for _, op := range ops {
			if got := RequiredPermissions(&op); got != want {
				t.Errorf("%+v: %v, want %v", op, got, want)
			}
		}
	}
}

func TestGrants(t *testing.T) {
	cart, all, none := newGrant(Read, "cart:", "stock:"), newGrant(Read|Write), &Grant{}
	for _, test := range []struct {
		name string
		got  bool
		want bool
	}{
		{"read a key", cart.AllowsKey(Read, []byte("cart:7")), true},
		{"read another one", cart.AllowsKey(Read, []byte("stock:7")), true},
		{"read a foreign key", cart.AllowsKey(Read, []byte("cart")), false},
		{"write a key", cart.AllowsKey(Write, []byte("cart:7")), false},
		{"read and write a key", cart.AllowsKey(Read|Write, []byte("cart:7")), false},
		{"read all keys", cart.AllowsAllKeys(Read), false},
		{"write all keys", all.AllowsAllKeys(Write), true},
		{"monitor", all.Has(Monitor), false},
		{"monitor as an operator", newGrant(Operate).Has(Monitor), true},
		{"operate as a monitor", newGrant(Monitor).Has(Operate), false},
		{"read as an operator", newGrant(Operate).AllowsKey(Read, []byte("k")), false},
		{"read without permission", none.AllowsKey(Read, []byte("k")), false},
		{"everything", FullAccess.Has(Read|Write|Monitor|Operate) && FullAccess.AllowsAllKeys(Write), true},
	} {
		if test.got != test.want {
			t.Errorf("%s: %v", test.name, test.got)
		}
	}
}

// A prefix that covers all of a gateway's keys wins over a longer one, in either order.
func TestStripPrefixPrefersShorterPrefix(t *testing.T) {
	for _, prefixes := range [][]string{{"app:cart:", "app:"}, {"app:", "app:cart:"}} {
		if g := newGrant(Write, prefixes...).StripPrefix("app:"); !g.AllowsAllKeys(Write) {
			t.Errorf("%q allow %q only", prefixes, g.Prefixes)
		}
	}
}

// The stripped grant allows a key exactly if the original allows the gateway's prefix plus the key.
func TestStripPrefixMatchesFullKey(t *testing.T) {
	word := rapid.StringMatching(`[ab]{0,3}`)
	rapid.Check(t, func(t *rapid.T) {
		g := newGrant(Read, rapid.SliceOfN(rapid.StringMatching(`[ab]{1,3}`), 0, 3).Draw(t, "prefixes")...)
		prefix, key := word.Draw(t, "prefix"), word.Draw(t, "key")
		stripped := g.StripPrefix(prefix)
		if got, want := stripped.AllowsKey(Read, []byte(key)), g.AllowsKey(Read, []byte(prefix+key)); got != want {
			t.Fatalf("%q: got %v with prefix %q stripped, want %v", key, got, prefix, want)
		}
	})
}

func TestPermissionTextRoundTrip(t *testing.T) {
	for r := Permission(1); r <= Read|Write|Monitor|Operate; r++ {
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		var decoded Permission
		if err := json.Unmarshal(text, &decoded); err != nil || decoded != r {
			t.Errorf("%s: %v, %v", text, decoded, err)
		}
	}
	if _, err := ParsePermissions([]string{"read", "own"}); err == nil || !strings.Contains(err.Error(), "monitor") {
		t.Errorf("%v", err)
	}
}

func TestReadablePrefixes(t *testing.T) {
	for _, test := range []struct {
		grant  *Grant
		prefix string
		want   string
	}{
		{nil, "", "[] true"},
		{nil, "a", "[a] true"},
		{newGrant(Read), "a", "[a] true"},
		{newGrant(Write), "a", "[] false"},
		{newGrant(Read, "cart:", "card", "stock:"), "", "[cart: card stock:] true"},
		{newGrant(Read, "cart:", "card", "stock:"), "car", "[cart: card] true"},
		{newGrant(Read, "cart:", "card", "stock:"), "cart:7", "[cart:7] true"},
		{newGrant(Read, "cart:", "card", "stock:"), "x", "[] false"},
	} {
		prefixes, ok := test.grant.ReadablePrefixes([]byte(test.prefix))
		if got := fmt.Sprintf("%s %v", prefixes, ok); got != test.want {
			t.Errorf("%+v, %q: %s, want %s", test.grant, test.prefix, got, test.want)
		}
	}
}
