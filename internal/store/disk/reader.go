package disk

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefmt"
)

// Reader reads the records of a closed store once, in the order of bucket, hash and key. It changes no file and takes
// no lock, and it reads whatever is left of a damaged store. It reads the records by parsing the files with pebblefmt.
// Only its check for damage opens Pebble, read-only. A Pebble key can have several versions in different files.
//
// Offline backups and the salvage of a damaged store (salvage.go) are among its users.
type Reader struct {
	scanner  *pebblefmt.Scanner
	damage   *DamageError // Nil if Open would accept the store
	meta     metadata
	next     []pebblefmt.Version   // Of the first key that is not in sameHash
	sameHash [][]pebblefmt.Version // Of the remaining keys with the current hash
}

// StoredRecord is the newest version of a key in a store. Its bytes stay valid.
type StoredRecord struct {
	store.Entry
	Bucket unkai.Bucket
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
	First, Last unkai.Bucket
}

// OpenReader opens a store for reading. It uses Dir, FS, MinGeneration and SyncedFile, and checks
// Buckets if that is set. The caller must call Close.
func OpenReader(cfg Config) (*Reader, error) {
	r := new(Reader)
	if err := r.open(&cfg); err != nil {
		return nil, fmt.Errorf("reading the store in %s: %w", cfg.Dir, err)
	}
	return r, nil
}

func (r *Reader) open(cfg *Config) error {
	if _, err := inspectStore(cfg); err != nil && !errors.As(err, &r.damage) {
		return err
	}
	dir := cfg.directory()
	// An interrupted salvage may have left its complete result in a subdirectory.
	salvaged, err := findSalvagedStore(dir)
	if err != nil {
		return err
	}
	if salvaged != "" {
		dir = dir.child(salvaged)
	}
	scan, err := readLogs(dir)
	if err != nil {
		return err
	}
	// In a damaged store, also read the files that the manifest does not list. Some of them may be obsolete.
	scan.ReadUnlisted = r.damage != nil
	r.scanner = pebblefmt.NewScanner(scan)
	raw := rawMetadata{}
	for r.next = r.scanner.Next(); r.isBefore(recordSpace); r.next = r.scanner.Next() {
		r.scanner.ReadValue(&r.next[0], func(value []byte) bool {
			raw[string(r.next[0].Key)] = value
			return true
		})
	}
	r.meta, _ = raw.decode() // inspectStore has reported corrupt values
	if err := r.meta.checkFormat(cfg.Buckets); err != nil {
		r.Close()
		return err
	}
	return nil
}

// readLogs reads what is left of the manifest and of the unflushed WALs.
func readLogs(dir directory) (pebblefmt.ScanConfig, error) {
	names, err := dir.list()
	scan := pebblefmt.ScanConfig{FS: dir.fs, Dir: dir.path, Files: pebblefmt.ClassifyFiles(names)}
	read := func(name string) []byte {
		data, readErr := dir.readFile(name)
		if !isLostFile(readErr) {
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
	scan.Manifest, _ = pebblefmt.ParseManifest(manifest) // inspectStore has reported the error
	for _, number := range scan.Files.WALs {
		if number >= scan.Manifest.MinUnflushedWAL {
			scan.WALs = append(scan.WALs, pebblefmt.Log{Data: read(pebblefmt.WALName(number)), Number: uint32(number)})
		}
	}
	return scan, cmp.Or(err, checkAccess(dir, names))
}

// checkAccess opens each data file, so that a lack of permissions is not taken for lost data.
func checkAccess(dir directory, names []string) error {
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") {
			f, err := dir.fs.Open(dir.join(name))
			if err == nil {
				err = f.Close()
			}
			if err != nil && !isLostFile(err) {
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

// Damage returns the error that Open would return, or nil.
func (r *Reader) Damage() *DamageError { return r.damage }

// Buckets returns the store's bucket count, or 0 if that is lost.
func (r *Reader) Buckets() int { return r.meta.buckets }

// MinBallot returns a bucket's minimum ballot.
func (r *Reader) MinBallot(b unkai.Bucket) unkai.Ballot { return r.meta.minBallots[b] }

// Watermark returns a bucket's watermark.
func (r *Reader) Watermark(b unkai.Bucket) unkai.Watermark { return r.meta.watermarks[b] }

// Next returns the next record, or false at the end.
func (r *Reader) Next() (rec StoredRecord, ok bool) {
	r.fillSameHash()
	if len(r.sameHash) == 0 {
		return rec, false
	}
	key := ownerKey(r.sameHash[0])
	rec = StoredRecord{Bucket: bucketOf(key, 0), IsUnreadable: true, pebbleKey: key}
	rec.Hash, rec.Key, _ = splitRecordKey(key)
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
	for ; r.isBefore(termSpace); r.next = r.scanner.Next() {
		if len(r.sameHash) > 0 && !bytes.HasPrefix(r.next[0].Key, r.sameHash[0][0].Key[:recordKeyPrefixLen]) {
			break
		}
		if _, _, ok := splitRecordKey(r.next[0].Key); ok {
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
	if hash, key, _ := splitRecordKey(p); isBodyKey(hash, key) {
		return p[:len(p)-bodySuffixLen]
	}
	return p
}

// readHeader reads the newest version of a whole record, or of a split record's header.
// versions has the highest sequence number first. An older version is no substitute for an unreadable one.
func (r *Reader) readHeader(rec *StoredRecord, versions []pebblefmt.Version) (extension store.Extension) {
	rec.encodedLen = versions[0].ValueLen()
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
			matches := attachBody(&rec.Record, x, body) == nil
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
		if bytes.Compare(l.First, []byte{termSpace}) >= 0 {
			continue
		}
		loss := Loss{
			Reason: l.File + " is corrupt", First: bucketOf(l.First, 0), Last: bucketOf(l.Last, math.MaxUint16),
		}
		if errors.Is(l.Err, fs.ErrNotExist) {
			loss.Reason = l.File + " is missing"
		}
		losses = append(losses, loss)
	}
	return losses
}

// bucketOf returns the bucket of a Pebble key, or fallback if it is outside the records.
func bucketOf(key []byte, fallback unkai.Bucket) unkai.Bucket {
	if len(key) < 3 || key[0] != recordSpace {
		return fallback
	}
	return unkai.Bucket(binary.BigEndian.Uint16(key[1:]))
}

// Close closes the store's files.
func (r *Reader) Close() { r.scanner.Close() }
