package backup

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// writeChange writes an individually changed or deleted key, as releases up to 0.7.0 do.
func writeChange(w *Writer, k *kv.Listed, deleted bool) error {
	if err := w.flushFrame(); err != nil {
		return err
	}
	if deleted {
		w.startFrame(kindChanges)
		w.frame = append(appendHashAndKey(w.frame, k), 0)
		w.footer.Keys++
		w.footer.Bytes += int64(len(k.Key))
		return w.flushFrame()
	}
	w.startFrame(kindChangesCAS)
	w.frame = wire.AppendU64(appendHashAndKey(w.frame, k), k.Item.CAS)
	w.frame = binary.AppendUvarint(w.frame, uint64(1+len(k.Siblings)))
	for _, it := range slices.Concat([]kv.Item{k.Item}, k.Siblings) {
		w.frame = wire.AppendU64(wire.AppendU32(w.frame, it.Flags), uint64(it.Expiry))
		w.frame = append(binary.AppendUvarint(w.frame, uint64(len(it.Value))), it.Value...)
		w.footer.Bytes += int64(len(it.Value))
	}
	w.footer.Keys++
	w.footer.Bytes += int64(len(k.Key))
	return w.flushFrame()
}

func appendHashAndKey(b []byte, k *kv.Listed) []byte {
	for i := range 8 {
		b = append(b, byte(k.Hash>>(8*i)))
	}
	return append(append(b, byte(len(k.Key))), k.Key...)
}

// WriteArbitraryDirectory writes a valid backup whose files hold random selections of keys. The files have every
// layout that a release has written: digests, individual changes, overlapping ranges, unsorted keys and gaps.
func WriteArbitraryDirectory(t *testing.T, rng *rand.Rand, path string, from *Source, keys []kv.Listed) {
	t.Helper()
	d, err := Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	u := &Updater{Source: from, Dir: d}
	for run := 1; run <= 4 && err == nil; run++ {
		err = u.startUpdate()
		for part := 0; part < from.Parts && err == nil; part++ {
			existing := d.Manifest.Files[part]
			name := fileName{part: part, update: run}
			if len(existing) > 0 {
				name.after = parseName(existing[0].Name).update
			}
			if len(existing) > 0 && rng.IntN(2) == 0 {
				continue
			}
			var f manifestEntry
			f, err = u.writeFile(name, func(w *Writer) error { return writeArbitraryFile(w, rng, name, from.Parts, keys) })
			d.Manifest.Files[part] = append([]manifestEntry{f}, existing...)
		}
	}
	d.Manifest.Complete = rng.IntN(2) == 0
	if err := errors.Join(err, d.saveManifest(), d.Close()); err != nil {
		t.Fatal(err)
	}
}

func writeArbitraryFile(w *Writer, rng *rand.Rand, name fileName, parts int, all []kv.Listed) (err error) {
	hashes := partRange(name.part, parts)
	keys := slices.DeleteFunc(slices.Clone(all), func(k kv.Listed) bool { return !hashes.Contains(k.Hash) || rng.IntN(8) == 0 })
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	isRare := func() bool { return rng.IntN(12) == 0 }
	if !isRare() {
		slices.SortStableFunc(keys, func(a, b kv.Listed) int { return cmp.Compare(a.Hash, b.Hash) })
	}
	seen := map[string]bool{}
	keys = slices.DeleteFunc(keys, func(k kv.Listed) bool { // Rarely, a file has two versions of a key
		isRepeated := seen[string(k.Key)]
		seen[string(k.Key)] = true
		return isRepeated && !isRare()
	})
	if rng.IntN(2) == 0 {
		w.startFrame(kindDigests)
		w.frame = append(w.frame, make([]byte, 20+8*4)...)
		err = w.flushFrame()
	}
	if name.after > 0 && len(keys) > 0 && isRare() {
		err = errors.Join(err, writeChange(w, &keys[rng.IntN(len(keys))], rng.IntN(2) == 0))
	}
	ranges := []Range{hashes}
	if name.after > 0 {
		ranges = nil
		width := (hashes.Last - hashes.First) / 8
		for first := hashes.First + rng.Uint64N(width); first < hashes.Last-2*width; first += rng.Uint64N(2 * width) {
			ranges = append(ranges, Range{first, first + rng.Uint64N(width)})
		}
	}
	for _, r := range ranges {
		err = errors.Join(err, w.WriteRange(r))
		for i := range keys {
			if r.Contains(keys[i].Hash) {
				err = errors.Join(err, w.WriteKey(&keys[i]))
			}
		}
	}
	if name.after == 0 && isRare() {
		err = errors.Join(err, w.WriteGap(&Gap{First: hashes.First, Last: hashes.Last, Bucket: name.part, Cause: GapUnavailable}))
	}
	return err
}
