package disk

import (
	"bytes"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// A metadata value needs the right checksum and the right length.
func TestMetadataRejectsWrongValues(t *testing.T) {
	const maxLen = 70
	for _, c := range []struct {
		key     []byte
		isValid func(length int) bool
	}{
		{formatKey, func(n int) bool { return n >= 6 }}, // A later format may add fields
		{generationKey, func(n int) bool { return n == 8 }},
		{positionKey, func(n int) bool { return n == 16 }},
		{countsKey, func(n int) bool { return n == 32 || n > 64 }}, // Provisional counts end with a key
		{minBallotKey(3), func(n int) bool { return n == 8 }},
		{watermarkKey(3), func(n int) bool { return n == 10 }},
	} {
		decode := func(value []byte) error {
			// An intact value must not hide the error, in whichever order the two are decoded.
			_, err := rawMetadata{string(c.key): value, string(metaKey("unknown")): nil}.decode()
			return err
		}
		for length := range maxLen {
			value := appendChecksum(c.key, incompressibleBytes(length))
			if err := decode(value); (err == nil) != c.isValid(length) {
				t.Errorf("%q with %d bytes: got %v", c.key, length, err)
			}
			if !c.isValid(length) {
				continue
			}
			for i := range value {
				flipped := bytes.Clone(value)
				if flipped[i] ^= 1; decode(flipped) == nil || decode(value[:i]) == nil {
					t.Errorf("%q with %d bytes: a flipped bit or a truncation at byte %d is accepted", c.key, length, i)
				}
			}
		}
	}
}

// A later release may add keys, also with the prefix of a bucket's key.
func TestUnknownMetadataIsIgnored(t *testing.T) {
	raw := rawMetadata{}
	for _, key := range [][]byte{metaKey("x"), minBallotPrefix(), append(minBallotKey(1), 0), watermarkKey(1)[:11]} {
		raw[string(key)] = []byte("unknown")
	}
	if m, err := raw.decode(); err != nil || len(m.minBallots)+len(m.watermarks) > 0 {
		t.Errorf("got %+v, %v", m, err)
	}
}

func TestKeysAreParsedOnlyIfComplete(t *testing.T) {
	record, due := appendRecordKey(nil, 0x102, 7, nil), appendDueKey(nil, 1, 5, 7, nil)
	term := appendTermKey(nil, new(store.TermEntry))
	for n := range len(term) + 2 {
		prefix := func(key []byte) []byte { return slices.Clip(append(slices.Clone(key), make([]byte, 40)...)[:n]) }
		_, _, isRecord := splitRecordKey(prefix(record))
		_, _, isOtherSpace := splitRecordKey(prefix(due))
		_, isDue := splitDueKey(prefix(due))
		_, isTerm := splitTermKey(prefix(term))
		if isRecord != (n >= len(record)) || isOtherSpace || isDue != (n >= len(due)) || isTerm != (n == len(term)) {
			t.Errorf("%d bytes: got %t, %t, %t and %t", n, isRecord, isOtherSpace, isDue, isTerm)
		}
		const fallback = 9
		want := unkai.Bucket(0x102)
		if n < 3 {
			want = fallback
		}
		if got := bucketOf(prefix(record), fallback); got != want || bucketOf(prefix(due), fallback) != fallback {
			t.Errorf("%d bytes: got bucket %d, want %d", n, got, want)
		}
	}
}

// A record with an empty key is never split, so a key that consists only of its hash belongs to no body.
func TestKeyMayEqualItsHash(t *testing.T) {
	check(t, checkKey(7, []byte{0, 0, 0, 0, 0, 0, 0, 7}))
	if shouldSplit(nil, new(itemAt(1, minSplitBytes))) {
		t.Error("a record with an empty key is split")
	}
}

func TestPrefixEnd(t *testing.T) {
	for prefix, want := range map[string]string{"ab": "ac", "a\xff": "b", "a\xff\xff": "b", "\xff": ""} {
		if got := prefixEnd([]byte(prefix)); string(got) != want {
			t.Errorf("%q ends at %q, want %q", prefix, got, want)
		}
	}
}

// The synced file holds two copies of its state. It requires nothing of a store if both are corrupt.
func TestSyncedFileSurvivesTornWrite(t *testing.T) {
	first, second := syncedState{storeID: 1, acked: position{1, 3}}, syncedState{storeID: 1, acked: position{1, 2}}
	torn := make([]byte, syncedStateSize)
	for _, c := range []struct {
		data []byte
		want syncedState
	}{
		{slices.Concat(first.encode(nil), second.encode(nil)), first},
		{slices.Concat(first.encode(nil), torn), first},
		{slices.Concat(torn, second.encode(nil)), second},
		{slices.Concat(torn, torn), syncedState{}},
	} {
		cfg := nodeConfig(fileSet{"data/synced": c.data}.mount(t), 0)
		if got, err := cfg.syncedFile().load(); got != c.want || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, c.want)
		}
	}
}
