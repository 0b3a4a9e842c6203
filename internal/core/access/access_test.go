package access

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai"
)

func grant(can Permission, prefixes ...string) *Grant {
	g := &Grant{Permissions: can}
	for _, p := range prefixes {
		g.Prefixes = append(g.Prefixes, []byte(p))
	}
	return g
}

// What each operation takes.
func TestNeeds(t *testing.T) {
	for want, ops := range map[Permission][]unkai.Op{
		Read:  {{Kind: unkai.Get}, {Kind: unkai.Get, NoValue: true, Compare: true}},
		Write: {{Kind: unkai.Set}, {Kind: unkai.Add}, {Kind: unkai.Replace}, {Kind: unkai.Append}, {Kind: unkai.Prepend}, {Kind: unkai.Delete}, {Kind: unkai.Touch}},
		Read | Write: {
			{Kind: unkai.Increment}, {Kind: unkai.Decrement}, {Kind: unkai.Get, Retouch: true}, {Kind: unkai.Get, Vivify: true}, {Kind: unkai.Get, Recache: 1},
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
	cart, all, none := grant(Read, "cart:", "stock:"), grant(Read|Write), &Grant{}
	for _, test := range []struct {
		what string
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
		{"monitor as an operator", grant(Operate).Has(Monitor), true},
		{"operate as a monitor", grant(Monitor).Has(Operate), false},
		{"read as an operator", grant(Operate).AllowsKey(Read, []byte("k")), false},
		{"read with no right", none.AllowsKey(Read, []byte("k")), false},
		{"everything", FullAccess.Has(Read|Write|Monitor|Operate) && FullAccess.AllowsAllKeys(Write), true},
	} {
		if test.got != test.want {
			t.Errorf("%s: %v", test.what, test.got)
		}
	}
}

// A prefix that allows all keys of a gateway does so beside a longer one, in any order.
func TestUnderTheShorterPrefix(t *testing.T) {
	for _, prefixes := range [][]string{{"app:cart:", "app:"}, {"app:", "app:cart:"}} {
		if g := grant(Write, prefixes...).StripPrefix("app:"); !g.AllowsAllKeys(Write) {
			t.Errorf("%q allow %q only", prefixes, g.Prefixes)
		}
	}
}

// Who comes by a gateway that puts something before each key may do there what the whole key
// allows.
func TestUnder(t *testing.T) {
	word := rapid.StringMatching(`[ab]{0,3}`)
	rapid.Check(t, func(t *rapid.T) {
		g := grant(Read, rapid.SliceOfN(rapid.StringMatching(`[ab]{1,3}`), 0, 3).Draw(t, "prefixes")...)
		prefix, key := word.Draw(t, "prefix"), word.Draw(t, "key")
		under := g.StripPrefix(prefix)
		if got, want := under.AllowsKey(Read, []byte(key)), g.AllowsKey(Read, []byte(prefix+key)); got != want {
			t.Fatalf("%q: %v under %q, and %v as a whole", key, got, prefix, want)
		}
	})
}

func TestRightsAsText(t *testing.T) {
	for r := Permission(1); r <= Read|Write|Monitor|Operate; r++ {
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		var again Permission
		if err := json.Unmarshal(text, &again); err != nil || again != r {
			t.Errorf("%s: %v, %v", text, again, err)
		}
	}
	if _, err := ParsePermissions([]string{"read", "own"}); err == nil || !strings.Contains(err.Error(), "monitor") {
		t.Errorf("%v", err)
	}
}

// Who asks for keys with a prefix gets those among them that may be read.
func TestReadable(t *testing.T) {
	for _, test := range []struct {
		grant  *Grant
		prefix string
		want   string
	}{
		{nil, "", "[] true"},
		{nil, "a", "[a] true"},
		{grant(Read), "a", "[a] true"},
		{grant(Write), "a", "[] false"},
		{grant(Read, "cart:", "card", "stock:"), "", "[cart: card stock:] true"},
		{grant(Read, "cart:", "card", "stock:"), "car", "[cart: card] true"},
		{grant(Read, "cart:", "card", "stock:"), "cart:7", "[cart:7] true"},
		{grant(Read, "cart:", "card", "stock:"), "x", "[] false"},
	} {
		prefixes, ok := test.grant.ReadablePrefixes([]byte(test.prefix))
		if got := fmt.Sprintf("%s %v", prefixes, ok); got != test.want {
			t.Errorf("%+v, %q: %s, want %s", test.grant, test.prefix, got, test.want)
		}
	}
}
