package hashtag

import (
	"bytes"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

func TestTagFollowsRedisCluster(t *testing.T) {
	for key, want := range map[string]string{
		"{user}.following": "user",
		"a{b}{c}":          "b",
		"a{{b}}c":          "{b",
		"a}{b}":            "b",
		"a{}{b}":           "a{}{b}",
		"a{b":              "a{b",
		"a}b{":             "a}b{",
		"plain":            "plain",
	} {
		if got := Tag([]byte(key)); string(got) != want {
			t.Errorf("%q has the tag %q, want %q", key, got, want)
		}
	}
}

// The names are a storage format.
func TestGroupName(t *testing.T) {
	for _, c := range []struct{ prefix, key, want string }{
		{"", "name", " {name}"},
		{"", "{name}:value", " {name}"},
		{"", " {name}", " {name}"}, // It is a member of the group, not its record
		{"", "@redis:1:name", "@redis:1: {name}"},
		{"", "@redis:12:{name}:value", "@redis:12: {name}"},
		{"@redis:1:", "@redis:1:name", "@redis:1: {name}"},
		{"@redis:1:rl:", "@redis:1:rl:a", "@redis:1:rl: {a}"},
		{"@redis:1:rl:", "@redis:1:rl:{rl:a}:exp", "@redis:1:rl: {a}"},
		{"app:", "app:name", "app: {name}"}, // From a gateway with that prefix
		{"app:", "app:{name}:value", "app: {name}"},
		{"{app_", "{app_7}_Data", "{app_ {app_7}"},
		{"a:", "a:", "a: {}"},
	} {
		got := GroupName([]byte(c.key), len(c.prefix))
		if string(got) != c.want || !IsGroupName(got, len(c.prefix)) {
			t.Errorf("%q in namespace %q has the group %q, want %q", c.key, c.prefix, got, c.want)
		}
	}
}

func TestLongKeysHaveDistinctValidNames(t *testing.T) {
	stem := strings.Repeat("k", kv.MaxKeyLen-1)
	a, b := GroupName([]byte(stem+"a"), MaxPrefixLen), GroupName([]byte(stem+"b"), MaxPrefixLen)
	if len(a) > kv.MaxKeyLen || bytes.Equal(a, b) || !IsGroupName(a, MaxPrefixLen) {
		t.Errorf("got %q and %q", a, b)
	}
}

func TestRecordExpiresWithItsLastMember(t *testing.T) {
	var g Group
	g.Put([]byte("b"), kv.Item{CAS: 1, Expiry: 30})
	g.Put([]byte("a"), kv.Item{CAS: 1, Expiry: 10})
	if g.Expiry() != 30 {
		t.Errorf("got %d, want 30", g.Expiry())
	}
	g.Put([]byte("c"), kv.Item{CAS: 1})
	if g.Expiry() != 0 {
		t.Errorf("a group with a permanent member expires at %d", g.Expiry())
	}
	if !g.RemoveExpired(10) || len(g.Members) != 2 || g.RemoveExpired(29) {
		t.Errorf("got %+v", g.Members)
	}
}

func TestValueFormat(t *testing.T) {
	g := Group{LossEpoch: 7}
	g.Put([]byte("k"), kv.Item{Value: []byte("v"), Flags: 3, Expiry: 4, CAS: 2, Won: true})
	const want = "\x01\x07\x00\x00\x00" + "\x01k\x02" + "\x02\x00\x00\x00\x00\x00\x00\x00" + "\x03\x00\x00\x00" +
		"\x04\x00\x00\x00\x00\x00\x00\x00" + "\x01\x00\x00\x00v"
	if got := g.Append(nil); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzDecode(f *testing.F) {
	var seed Group
	seed.Put([]byte("a"), kv.Item{Value: []byte("v"), CAS: 1, Stale: true})
	seed.Put([]byte("b"), kv.Item{CAS: 2, Expiry: -1})
	value := seed.Append(nil)
	f.Add(value)
	f.Add(value[:len(value)-1])
	f.Fuzz(func(t *testing.T, value []byte) {
		g, err := Decode(&kv.Item{Flags: Flags, Value: value})
		if err != nil {
			return
		}
		if g.Size() != len(value) || len(g.Append(nil)) != len(value) {
			t.Errorf("%q has the size %d", value, g.Size())
		}
		for _, m := range g.Members {
			if got := g.Get(m.Key); got.CAS != m.Item.CAS || !bytes.Equal(got.Value, m.Item.Value) {
				t.Errorf("%q: member %q is not found", value, m.Key)
			}
		}
	})
}
