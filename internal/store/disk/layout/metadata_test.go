package layout

import (
	"testing"
)

// A later release may add keys, also with the prefix of a bucket's key.
func TestUnknownMetadataIsIgnored(t *testing.T) {
	raw := RawMetadata{}
	for _, key := range [][]byte{MetaKey("x"), minBallotPrefix(), append(MinBallotKey(1), 0), WatermarkKey(1)[:11]} {
		raw[string(key)] = []byte("unknown")
	}
	if m, err := raw.Decode(); err != nil || len(m.MinBallots)+len(m.Watermarks) > 0 {
		t.Errorf("got %+v, %v", m, err)
	}
}

func TestPrefixEnd(t *testing.T) {
	for prefix, want := range map[string]string{"ab": "ac", "a\xff": "b", "a\xff\xff": "b", "\xff": ""} {
		if got := PrefixEnd([]byte(prefix)); string(got) != want {
			t.Errorf("%q ends at %q, want %q", prefix, got, want)
		}
	}
}
