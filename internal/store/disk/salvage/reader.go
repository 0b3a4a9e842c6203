package salvage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
)

// Reader reads the records of a closed store once, in the order of bucket, hash and key. It changes no file and takes
// no lock, and it reads whatever is left of a damaged store. It reads the records by parsing the files with pebblefmt.
// Only its check for damage opens Pebble, read-only. A Pebble key can have several versions in different files.
//
// Offline backups and the salvage of a damaged store (salvage.go) are among its users.
type Reader struct {
	scanner  *pebblefmt.Scanner
	damage   *DamageError // Nil if disk.Open would accept the store
	meta     layout.Metadata
	next     []pebblefmt.Version   // Of the first key that is not in sameHash
	sameHash [][]pebblefmt.Version // Of the remaining keys with the current hash
}

// StoredRecord is the newest version of a key in a store. Its bytes stay valid.
type StoredRecord struct {
	store.Entry
	Bucket kv.Bucket
	// IsUnreadable means that only the key is known.
	IsUnreadable bool

	pebbleKey  []byte
	encoded    []byte // The record, or the header of a split one
	body       []byte // Nil unless the record is split
	encodedLen int    // Known even if the record is unreadable
}

// Loss describes an SSTable with unreadable parts. The buckets from First to Last may lack records,
// or have older versions of them.
type Loss struct {
	Reason      string
	First, Last kv.Bucket
}

// OpenReader opens a store for reading. The caller must call Close.
func OpenReader(f Files) (*Reader, error) {
	r := new(Reader)
	if err := r.open(f); err != nil {
		return nil, fmt.Errorf("reading the store in %s: %w", f.Dir.Path, err)
	}
	return r, nil
}

func (r *Reader) open(f Files) error {
	if _, err := Inspect(f); err != nil && !errors.As(err, &r.damage) {
		return err
	}
	dir := f.Dir
	// An interrupted salvage may have left its complete result in a subdirectory.
	salvaged, err := findSalvagedStore(dir)
	if err != nil {
		return err
	}
	if salvaged != "" {
		dir = dir.Child(salvaged)
	}
	scan, err := readLogs(dir)
	if err != nil {
		return err
	}
	// In a damaged store, also read the files that the manifest does not list. Some of them may be obsolete.
	scan.ReadUnlisted = r.damage != nil
	r.scanner = pebblefmt.NewScanner(scan)
	raw := layout.RawMetadata{}
	for r.next = r.scanner.Next(); r.isBefore(layout.RecordSpace); r.next = r.scanner.Next() {
		r.scanner.ReadValue(&r.next[0], func(value []byte) bool {
			raw[string(r.next[0].Key)] = value
			return true
		})
	}
	r.meta, _ = raw.Decode() // Inspect has reported corrupt values
	if err := r.meta.CheckFormat(f.Buckets); err != nil {
		r.Close()
		return err
	}
	return nil
}

// readLogs reads what is left of the manifest and of the unflushed WALs.
func readLogs(dir layout.Directory) (pebblefmt.ScanConfig, error) {
	names, err := dir.List()
	scan := pebblefmt.ScanConfig{FS: dir.FS, Dir: dir.Path, Files: pebblefmt.ClassifyFiles(names)}
	read := func(name string) []byte {
		data, readErr := dir.ReadFile(name)
		if !layout.IsLostFile(readErr) {
			err = cmp.Or(err, readErr)
		}
		return data
	}
	var manifest []byte
	if slices.Contains(names, scan.Files.CurrentManifest) {
		manifest = read(scan.Files.CurrentManifest)
	} else if len(scan.Files.Manifests) > 0 {
		manifest = read(pebblefmt.ManifestName(slices.Max(scan.Files.Manifests)))
	}
	scan.Manifest, _ = pebblefmt.ParseManifest(manifest) // Inspect has reported the error
	for _, number := range scan.Files.WALs {
		if number >= scan.Manifest.MinUnflushedWAL {
			scan.WALs = append(scan.WALs, pebblefmt.Log{Data: read(pebblefmt.WALName(number)), Number: uint32(number)})
		}
	}
	return scan, cmp.Or(err, checkAccess(dir, names))
}

// checkAccess opens each data file, so that a lack of permissions is not taken for lost data.
func checkAccess(dir layout.Directory, names []string) error {
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") {
			f, err := dir.FS.Open(dir.Join(name))
			if err == nil {
				err = f.Close()
			}
			if err != nil && !layout.IsLostFile(err) {
				return err
			}
		}
	}
	return nil
}

// isBefore reports whether there is a next key, and whether it sorts before a key space.
func (r *Reader) isBefore(space byte) bool {
	return len(r.next) > 0 && bytes.Compare(r.next[0].Key, []byte{space}) < 0
}

// Damage returns the error that disk.Open would return, or nil.
func (r *Reader) Damage() *DamageError { return r.damage }

// Buckets returns the store's bucket count, or 0 if that is lost.
func (r *Reader) Buckets() int { return r.meta.Buckets }

// Metadata returns the store's readable metadata.
func (r *Reader) Metadata() *layout.Metadata { return &r.meta }

// MinBallot returns a bucket's minimum ballot.
func (r *Reader) MinBallot(b kv.Bucket) kv.Ballot { return r.meta.MinBallots[b] }

// Watermark returns a bucket's watermark.
func (r *Reader) Watermark(b kv.Bucket) kv.Watermark { return r.meta.Watermarks[b] }

// Next returns the next record, or false at the end.
func (r *Reader) Next() (rec StoredRecord, ok bool) {
	r.fillSameHash()
	if len(r.sameHash) == 0 {
		return rec, false
	}
	key := ownerKey(r.sameHash[0])
	rec = StoredRecord{Bucket: layout.BucketOf(key, 0), IsUnreadable: true, pebbleKey: key}
	rec.Hash, rec.Key, _ = layout.SplitRecordKey(key)
	var x store.Extension
	if len(r.sameHash[0][0].Key) == len(key) { // Otherwise only the body is left
		x = r.readHeader(&rec, r.sameHash[0])
		r.sameHash = r.sameHash[1:]
	}
	var bodies []pebblefmt.Version
	if len(r.sameHash) > 0 && bytes.Equal(ownerKey(r.sameHash[0]), key) {
		bodies, r.sameHash = r.sameHash[0], r.sameHash[1:]
	}
	if x.ValueLen > 0 {
		r.readBody(&rec, x, bodies)
	}
	return rec, true
}

// fillSameHash reads the keys with the next hash once sameHash is empty. It puts each body after its
// header.
func (r *Reader) fillSameHash() {
	if len(r.sameHash) > 0 {
		return
	}
	for ; r.isBefore(layout.TermSpace); r.next = r.scanner.Next() {
		if len(r.sameHash) > 0 && !bytes.HasPrefix(r.next[0].Key, r.sameHash[0][0].Key[:layout.RecordKeyPrefixLen]) {
			break
		}
		if _, _, ok := layout.SplitRecordKey(r.next[0].Key); ok {
			r.sameHash = append(r.sameHash, slices.Clone(r.next))
		}
	}
	slices.SortStableFunc(r.sameHash, func(a, b []pebblefmt.Version) int {
		return bytes.Compare(ownerKey(a), ownerKey(b))
	})
}

// ownerKey returns the Pebble key of the record that some versions are part of.
func ownerKey(versions []pebblefmt.Version) []byte {
	p := versions[0].Key
	if hash, key, _ := layout.SplitRecordKey(p); layout.IsBodyKey(hash, key) {
		return p[:len(p)-layout.BodySuffixLen]
	}
	return p
}

// readHeader reads the newest version of a whole record, or of a split record's header.
// versions has the highest sequence number first. An older version is no substitute for an unreadable one.
func (r *Reader) readHeader(rec *StoredRecord, versions []pebblefmt.Version) (extension store.Extension) {
	rec.encodedLen = versions[0].ValueLen()
	// Sequence numbers cannot order all candidates: some are equal or reset, and several blob files may offer a value.
	// The first valid one therefore stays, unless another has a higher ballot and no earlier epoch.
	acceptNewer := func(value []byte) bool {
		var found store.Record
		x, err := found.DecodeExtended(rec.Key, value)
		if err != nil {
			return false
		}
		isNewer := found.Ballot > rec.Record.Ballot && found.Epoch >= rec.Record.Epoch
		if rec.IsUnreadable || isNewer {
			rec.Record = found
			rec.encoded = value
			rec.IsUnreadable = false
			extension = x
		}
		return true
	}
	for i := range versions {
		v := &versions[i]
		// If obsolete files are read too, a version whose sequence number was reset may be the newest.
		mayBeNewest := v.SeqNum == 0 && r.damage != nil && rec.Record.Ballot != 0
		if v.SeqNum == versions[0].SeqNum || mayBeNewest {
			r.scanner.ReadValue(v, acceptNewer)
		}
	}
	return extension
}

// readBody attaches the version of a body that matches the header, or marks rec as unreadable.
func (r *Reader) readBody(rec *StoredRecord, x store.Extension, versions []pebblefmt.Version) {
	for i := 0; i < len(versions) && rec.body == nil; i++ {
		r.scanner.ReadValue(&versions[i], func(body []byte) bool {
			matches := layout.AttachBody(&rec.Record, x, body) == nil
			if matches {
				rec.body = body
			}
			return matches
		})
	}
	if rec.body == nil {
		rec.encodedLen = store.EncodedLen(&rec.Record) + int(x.ValueLen)
		rec.Record, rec.IsUnreadable = store.Record{}, true
	}
}

// Losses returns the unreadable parts of SSTables, at least up to the last record of Next.
func (r *Reader) Losses() (losses []Loss) {
	for _, l := range r.scanner.Losses() {
		if bytes.Compare(l.First, []byte{layout.TermSpace}) >= 0 { // Only index entries are lost, and no records
			continue
		}
		loss := Loss{
			Reason: l.File + " is corrupt", First: layout.BucketOf(l.First, 0),
			Last: layout.BucketOf(l.Last, math.MaxUint16),
		}
		if errors.Is(l.Err, fs.ErrNotExist) {
			loss.Reason = l.File + " is missing"
		}
		losses = append(losses, loss)
	}
	return losses
}

// Close closes the store's files.
func (r *Reader) Close() { r.scanner.Close() }

// Copied describes the records that CopyKeys has copied.
type Copied struct {
	Counts     store.Counts
	Unreadable int64 // Keys that got a placeholder
}

// CopyKeys calls setKey for the Pebble keys of the records and of the secondary index entries, in key order.
// A key whose value is lost gets a placeholder, which reads as corrupt and not as absent. With dropUnreadable,
// CopyKeys omits such a key.
func (r *Reader) CopyKeys(dropUnreadable bool, setKey func(key, value []byte) error) (c Copied, err error) {
	for rec, ok := r.Next(); ok; rec, ok = r.Next() {
		if rec.IsUnreadable && dropUnreadable {
			continue
		}
		count := layout.CountOfEntry(&rec.Entry)
		if rec.IsUnreadable {
			size := max(rec.encodedLen, store.MaxRecordOverhead)
			rec.encoded = encodePlaceholder(rec.pebbleKey, size)
			count = store.CountRecord(store.KindItem, len(rec.Key)+layout.GuessPayloadLen(size))
			c.Unreadable++
		}
		c.Counts.Add(count)
		err := setKey(rec.pebbleKey, rec.encoded)
		if err == nil && rec.body != nil { // A split record has its value under a second key
			location := store.Location{Bucket: rec.Bucket, Hash: rec.Hash, Key: rec.Key}
			err = setKey(layout.AppendBodyKey(nil, location), rec.body)
		}
		if err != nil {
			return c, err
		}
	}
	// The secondary index entries sort between the records and the due index. They have no values.
	for ; r.isBefore(layout.DueSpace); r.next = r.scanner.Next() {
		if err := setKey(r.next[0].Key, nil); err != nil {
			return c, err
		}
	}
	return c, nil
}
