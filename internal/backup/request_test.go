package backup

import (
	"bytes"
	"math"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
)

func TestRequestSurvivesEncoding(t *testing.T) {
	for bits := range 1 << 4 {
		has := func(bit int) bool { return bits>>bit&1 == 1 }
		want := Request{
			Part: 3, FirstHash: 0xab, Prefix: []byte("a&\xff"), Fingerprints: []Fingerprint{},
			AllowGaps: has(0), KnowsDataLoss: has(1),
		}
		if has(2) {
			want.LastHash = math.MaxUint64
		}
		if has(3) {
			want.Fingerprints = []Fingerprint{{1, 5, 6}, {1, 2, 3}, {2, 0, 0}}
		}
		path, body, err := want.Encode()
		u, parseErr := url.Parse(path)
		must(t, err, parseErr)
		if got, err := DecodeRequest(u.Query(), bytes.NewReader(body)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestInvalidRequestsAreRejected(t *testing.T) {
	body := func(fingerprints []byte, script string) []byte {
		return encodeScript(Header{Format: Format, Fingerprints: fingerprints}, script)
	}
	for _, test := range []struct {
		query string
		body  []byte
		want  string
	}{
		{"part=1", nil, ""},
		{"", nil, "part:"},
		{"part=1&from=g", nil, "from:"},
		{"part=1&to=g", nil, "to:"},
		{"part=1", []byte("garbage without a frame"), "header"},
		{"part=1", body(nil, "0..9 1:a=x"), "not an empty part"},
		{"part=1", body(nil, "cut"), "not an empty part"},
		{"part=1", body(make([]byte, fingerprintLen+1), ""), "fingerprints"},
		{"part=1", body(encodeFingerprints([]Fingerprint{{Hash: 2}, {Hash: 1}}), ""), "fingerprints"},
	} {
		query, err := url.ParseQuery("stale=1&" + test.query)
		must(t, err)
		if _, err := DecodeRequest(query, bytes.NewReader(test.body)); !hasText(err, test.want) {
			t.Errorf("%q with the body %q: got %v, want %q", test.query, test.body, err, test.want)
		}
	}
}

// A node omits the keys that match, so a fingerprint must match no other version of its key.
func TestFingerprintMatchesOnlyItsOwnVersion(t *testing.T) {
	var versions []*kv.Listed
	for _, change := range []func(*kv.Listed){
		func(*kv.Listed) {},
		func(k *kv.Listed) { k.Hash++ },
		func(k *kv.Listed) { k.Key = []byte("b") },
		func(k *kv.Listed) { k.Item.Value = nil },
		func(k *kv.Listed) { k.Item.CAS++ },
		func(k *kv.Listed) { k.Item.Flags++ },
		func(k *kv.Listed) { k.Item.Expiry++ },
		func(k *kv.Listed) { k.Siblings = nil },
		func(k *kv.Listed) { k.Siblings[0].Value = []byte("y") },
		func(k *kv.Listed) { k.Siblings[0].Flags++ },
		func(k *kv.Listed) { k.Siblings[0].Expiry++ },
	} {
		k := scanKey("1:a=x")
		k.Siblings = []kv.Item{{}}
		change(k)
		versions = append(versions, k)
	}
	for i, k := range versions {
		listed := *k
		listed.Item.Value = wire.AppendU64(nil, ring.Digest(k.Item.Value))
		listed.Siblings = slices.Clone(k.Siblings)
		for i, sibling := range k.Siblings {
			listed.Siblings[i].Value = wire.AppendU64(nil, ring.Digest(sibling.Value))
		}
		for j, stored := range versions {
			if f := newFingerprint(stored); f.Matches(&listed) != (i == j) {
				t.Errorf("wrong result for the stored key %+v and the listed key %+v", stored, k)
			}
		}
	}
}

// A listing omits the digest of a value that its CAS unique identifies. That helps only if the backup has uniques.
func TestFingerprintWithoutValueDigestNeedsCAS(t *testing.T) {
	for word, want := range map[string]bool{"1:a=cas": true, "1:a=x": false} {
		k := scanKey(word)
		f := newFingerprint(k)
		if k.Item.Value = nil; f.Matches(k) != want {
			t.Errorf("%s: want %t", word, want)
		}
	}
}

// Such a command could not read every response.
func TestRequestOfOldCommandIsRefused(t *testing.T) {
	_, err := DecodeRequest(url.Values{"part": {"0"}, "hash_tags": {"1"}}, http.NoBody)
	if err == nil || !strings.Contains(err.Error(), "too old") {
		t.Errorf("got %v", err)
	}
}
