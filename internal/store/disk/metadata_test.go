package disk

import (
	"bytes"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A metadata value needs the right checksum and the right length.
func TestMetadataRejectsWrongValues(t *testing.T) {
	const maxLen = 70
	for _, c := range []struct {
		key     []byte
		isValid func(length int) bool
	}{
		{layout.FormatKey, func(n int) bool { return n >= 6 }}, // A later format may add fields
		{layout.GenerationKey, func(n int) bool { return n == 8 }},
		{layout.PositionKey, func(n int) bool { return n == 16 }},
		{layout.CountsKey, func(n int) bool { return n == 32 || n > 64 }}, // Provisional counts end with a key
		{layout.MinBallotKey(3), func(n int) bool { return n == 8 }},
		{layout.WatermarkKey(3), func(n int) bool { return n == 10 }},
	} {
		decode := func(value []byte) error {
			// An intact value must not hide the error, in whichever order the two are decoded.
			_, err := layout.RawMetadata{string(c.key): value, string(layout.MetaKey("unknown")): nil}.Decode()
			return err
		}
		for length := range maxLen {
			value := layout.AppendChecksum(c.key, incompressibleBytes(length))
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

func TestKeysAreParsedOnlyIfComplete(t *testing.T) {
	record, due := layout.AppendRecordKey(nil, 0x102, 7, nil), appendDueKey(nil, 1, 5, 7, nil)
	term := layout.AppendTermKey(nil, new(store.TermEntry))
	for n := range len(term) + 2 {
		prefix := func(key []byte) []byte { return slices.Clip(append(slices.Clone(key), make([]byte, 40)...)[:n]) }
		_, _, isRecord := layout.SplitRecordKey(prefix(record))
		_, _, isOtherSpace := layout.SplitRecordKey(prefix(due))
		_, isDue := splitDueKey(prefix(due))
		_, isTerm := layout.SplitTermKey(prefix(term))
		if isRecord != (n >= len(record)) || isOtherSpace || isDue != (n >= len(due)) || isTerm != (n == len(term)) {
			t.Errorf("%d bytes: got %t, %t, %t and %t", n, isRecord, isOtherSpace, isDue, isTerm)
		}
		const fallback = 9
		want := kv.Bucket(0x102)
		if n < 3 {
			want = fallback
		}
		got := layout.BucketOf(prefix(record), fallback)
		if got != want || layout.BucketOf(prefix(due), fallback) != fallback {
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

// The synced file holds two copies of its state. It requires nothing of a store if both are corrupt.
func TestSyncedFileSurvivesTornWrite(t *testing.T) {
	first, second := layout.SyncedState{
		StoreID: 1, Acked: layout.Position{Generation: 1, Commit: 3},
	}, layout.SyncedState{StoreID: 1, Acked: layout.Position{Generation: 1, Commit: 2}}
	torn := make([]byte, layout.SyncedStateSize)
	for _, c := range []struct {
		data []byte
		want layout.SyncedState
	}{
		{slices.Concat(first.Encode(nil), second.Encode(nil)), first},
		{slices.Concat(first.Encode(nil), torn), first},
		{slices.Concat(torn, second.Encode(nil)), second},
		{slices.Concat(torn, torn), layout.SyncedState{}},
	} {
		cfg := nodeConfig(fileSet{"data/synced": c.data}.mount(t), 0)
		if got, err := cfg.Files().Synced.Load(); got != c.want || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, c.want)
		}
	}
}
