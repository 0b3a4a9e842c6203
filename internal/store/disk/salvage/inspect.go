package salvage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// Pebble takes most corruption of a log for its end, and deletes the files that its manifest does not
// list. Inspect therefore reads the files before Pebble can change them. It checks that they are
// consistent with each other. It then compares the store's position with the evidence outside the
// directory: Files.Synced and Files.MinGeneration. See [layout.Position].

// ErrNotAStore means that the directory contains other data.
var ErrNotAStore = errors.New("the directory is not empty and does not contain an Unkai store")

// DamageError means that a store may lack a synced write, or that its files cannot be opened. Inspect
// has changed nothing, so the store opens once the right files are back. Discard and Run accept the
// loss instead.
type DamageError struct {
	// Missing means that there is no store at all, although one is expected.
	Missing bool
	// Reason is one short sentence for the operator.
	Reason string
	// NeedsCopy means that Run must copy the records; see MeasureSpace.
	NeedsCopy bool

	cause error
}

func (e *DamageError) Error() string {
	if e.cause == nil {
		return e.Reason
	}
	return e.Reason + ": " + e.cause.Error()
}

func damaged(reason string) error { return &DamageError{Reason: reason} }

// classifyFileError converts the error for a lost file to a DamageError.
func classifyFileError(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return damaged(name + " is missing")
	case layout.IsLostFile(err):
		return &DamageError{Reason: name + " is unreadable", cause: err}
	}
	return err
}

// Inspection is the result of checking a store without changing it.
type Inspection struct {
	dir      layout.Directory
	BootID   []byte             // Of the running operating system; nil if unknown
	Synced   layout.SyncedState // The content of Files.Synced
	files    pebblefmt.Files
	manifest *pebblefmt.Manifest
	Meta     layout.Metadata // As of the end of the WAL

	IsNew        bool       // There is no store yet
	IsConsistent bool       // The files are one state of a store, but maybe not the expected one
	LostPower    bool       // The last run did not sync the WAL, and the system may have rebooted since
	hasBatches   bool       // The WAL is not empty
	Tails        []TornTail // Must be dropped before Pebble opens the store
	LostBlobs    []string   // Blob files that are missing or have the wrong size
}

// Inspect checks that a store's files are consistent, and that it has every write that f
// requires. With a DamageError, it also returns what it has found so far.
func Inspect(f Files) (in *Inspection, err error) {
	in = &Inspection{dir: f.Dir, BootID: f.BootID}
	defer func() {
		if damage, ok := errors.AsType[*DamageError](err); ok {
			damage.NeedsCopy = !damage.Missing && !in.isSalvageableInPlace()
		}
	}()
	if in.Synced, err = f.Synced.Load(); err != nil {
		return in, err
	}
	names, err := in.dir.List()
	if err != nil {
		return in, fmt.Errorf("checking for an existing store: %w", err)
	}
	in.files = pebblefmt.ClassifyFiles(names)
	switch {
	case in.files.Format > uint64(pebble.FormatNewest):
		return in, fmt.Errorf("%w: Pebble format %d", layout.ErrNewerFormat, in.files.Format)
	case slices.Contains(names, BuiltDir) || slices.Contains(names, InstallingDir):
		return in, damaged("the recovery of the store was interrupted")
	case in.files.CurrentManifest == "":
		return in, in.checkAbsentStore(names, f.MinGeneration > 0 || in.Synced != layout.SyncedState{})
	}
	if err := in.checkFiles(f.Buckets); err != nil {
		return in, err
	}
	in.IsConsistent = true
	return in, in.checkPosition(f.MinGeneration)
}

// checkAbsentStore checks a directory without a manifest marker. It sets IsNew if a store may be
// created there.
func (in *Inspection) checkAbsentStore(names []string, isExpected bool) error {
	hasData := len(in.files.Tables)+len(in.files.Blobs) > 0
	for _, number := range in.files.WALs {
		info, err := in.dir.FS.Stat(in.dir.Join(pebblefmt.WALName(number)))
		hasData = hasData || err != nil || info.Size() > 0
	}
	switch {
	case hasData:
		return damaged("the manifest marker is missing")
	case isExpected:
		return &DamageError{Missing: true, Reason: "the store directory is missing or empty"}
	}
	for _, name := range names {
		if !isLeftoverFile(name) {
			return fmt.Errorf("%w: found %q", ErrNotAStore, name)
		}
	}
	in.IsNew = true
	return nil
}

// checkFiles checks that the manifest, the SSTables, the blob files and the WALs fit together. It sets
// in.Meta.
func (in *Inspection) checkFiles(buckets int) error {
	for _, check := range []func() error{in.checkUnsyncedMarker, in.checkManifest, in.checkTables, in.checkBlobs} {
		if err := check(); err != nil {
			return err
		}
	}
	raw, err := ReadFlushedMetadata(in.dir)
	if _, isSystem := errors.AsType[syscall.Errno](err); isSystem && !layout.IsLostFile(err) {
		return err
	}
	if err != nil {
		return &DamageError{Reason: "the store's metadata is unreadable", cause: err}
	}
	if err := in.checkWALs(raw); err != nil {
		return err
	}
	in.Meta, err = raw.Decode()
	if err := in.Meta.CheckFormat(buckets); err != nil {
		return err
	}
	hasData := in.hasBatches || len(in.files.Tables)+len(in.files.Blobs) > 0
	switch {
	case !hasData: // The creation was interrupted, unless checkPosition finds otherwise
	case in.files.Format == 0:
		return damaged("the format marker is missing")
	case len(raw) == 0 && in.hasBatches:
		return ErrNotAStore
	case err != nil || in.Meta.Version == 0 || !in.Meta.HasCounts:
		return &DamageError{Reason: "the store's metadata is corrupt", cause: err}
	}
	return nil
}

// checkUnsyncedMarker sets LostPower. layout.UnsyncedFile exists while the WAL is written without syncs, and holds the
// writer's boot ID. After a reboot, such a WAL may have holes or lack the last generation without being damaged.
func (in *Inspection) checkUnsyncedMarker() error {
	boot, err := in.dir.ReadFile(layout.UnsyncedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	in.LostPower = len(boot) == 0 || !bytes.Equal(boot, in.BootID)
	return classifyFileError(layout.UnsyncedFile, err)
}

func (in *Inspection) checkManifest() error {
	name := in.files.CurrentManifest
	data, err := in.dir.ReadFile(name)
	if err != nil {
		return classifyFileError(name, err)
	}
	end := pebblefmt.Log{Data: data}.FindEnd()
	in.manifest, err = pebblefmt.ParseManifest(data[:end.Intact])
	if err != nil || end.Continued { // Continued: intact data follows the unreadable part, so it is not a torn write
		return corruptLogError(name, end)
	}
	if end.Dropped > 0 {
		in.Tails = append(in.Tails, TornTail{name, end})
	}
	return nil
}

func corruptLogError(name string, end pebblefmt.LogEnd) error {
	return damaged(fmt.Sprintf("%s is corrupt at offset %d", name, end.Intact))
}

func (in *Inspection) checkSize(name string, number uint64) error {
	info, err := in.dir.FS.Stat(in.dir.Join(name))
	if err != nil {
		return classifyFileError(name, err)
	}
	if want := in.manifest.Sizes[number]; info.Size() != want {
		return damaged(fmt.Sprintf("%s has %d bytes instead of %d", name, info.Size(), want))
	}
	return nil
}

func (in *Inspection) checkTables() error {
	for _, number := range slices.Sorted(maps.Keys(in.manifest.Tables)) {
		file := in.manifest.Tables[number].File
		if err := in.checkSize(pebblefmt.TableName(file), file); err != nil {
			return err
		}
	}
	return nil
}

// checkBlobs finds the lost blob files. The store opens without them, unless the manifest may have
// lost the edit that replaced one. Pebble would then delete the replacement.
func (in *Inspection) checkBlobs() error {
	for _, blob := range in.manifest.Blobs {
		name := pebblefmt.BlobName(blob.File)
		if err := in.checkSize(name, blob.File); IsDamage(err) {
			in.LostBlobs = append(in.LostBlobs, name)
		} else if err != nil {
			return err
		}
	}
	if len(in.LostBlobs) == 0 {
		return nil
	}
	slices.Sort(in.LostBlobs)
	for _, number := range in.files.Blobs {
		name := pebblefmt.BlobName(number)
		if !in.manifest.Mentions(number) && pebblefs.VerifyBlobFile(in.dir.FS, in.dir.Join(name)) == nil {
			return damaged(fmt.Sprintf("%s is lost, and the manifest does not list %s", in.LostBlobs[0], name))
		}
	}
	return nil
}

// IsDamage reports whether err contains a DamageError.
func IsDamage(err error) bool {
	_, ok := errors.AsType[*DamageError](err)
	return ok
}

// isSalvageableInPlace reports whether the store only lacks its last writes. The files of another
// node or incarnation are preserved, because a recovery may overwrite their records.
func (in *Inspection) isSalvageableInPlace() bool {
	isForeign := in.Synced.StoreID != 0 && in.Meta.StoreID != 0 && in.Synced.StoreID != in.Meta.StoreID
	return in.IsConsistent && !isForeign && !in.hasUnlistedFiles()
}

// hasUnlistedFiles reports whether Pebble would delete files that a lost edit may have added.
func (in *Inspection) hasUnlistedFiles() bool {
	return slices.ContainsFunc(slices.Concat(in.files.Tables, in.files.Blobs), func(file uint64) bool {
		return !in.manifest.Mentions(file)
	})
}

// checkWALs checks that the unflushed batches follow the SSTables without a hole, and applies them
// to raw.
func (in *Inspection) checkWALs(raw layout.RawMetadata) error {
	lastCommit := raw.LastCommit()
	nextSeqNum := max(in.manifest.LastSeqNum+1, pebblefmt.FirstSeqNum)
	for i, number := range in.files.WALs {
		if number < in.manifest.MinUnflushedWAL {
			continue
		}
		name := pebblefmt.WALName(number)
		wal, err := in.readWAL(number, i == len(in.files.WALs)-1)
		if err != nil {
			return err
		}
		for batch := range wal.Records() {
			header, ok := batchrepr.ReadHeader(batch)
			commit, err := raw.ApplyBatch(batch)
			if !ok || err != nil {
				return &DamageError{Reason: name + " contains an invalid batch", cause: err}
			}
			followsHole := commit != lastCommit+1
			if commit == 0 { // Releases up to 0.3.0 write no commit number
				followsHole = uint64(header.SeqNum) > nextSeqNum
			}
			if followsHole {
				return damaged("the writes before " + name + " are missing")
			}
			in.hasBatches = true
			lastCommit = max(lastCommit, commit)
			nextSeqNum = max(nextSeqNum, uint64(header.SeqNum)+uint64(header.Count))
		}
	}
	return nil
}

// readWAL returns the intact part of a WAL. Only the newest may end with a torn write. An older one
// was closed and synced before the next was created, unless it has no records.
func (in *Inspection) readWAL(number uint64, isNewest bool) (pebblefmt.Log, error) {
	name := pebblefmt.WALName(number)
	data, err := in.dir.ReadFile(name)
	wal := pebblefmt.Log{Data: data, Number: uint32(number)}
	if err != nil {
		return wal, classifyFileError(name, err)
	}
	end := wal.FindEnd()
	isCutShort := !isNewest && !end.Closed
	hasRecords := end.Intact+end.Dropped > 0
	hasUnexplainedHole := end.Continued && !in.LostPower
	if (isCutShort && hasRecords) || hasUnexplainedHole {
		return wal, corruptLogError(name, end)
	}
	if end.Dropped > 0 || (isCutShort && len(data) > 0) {
		in.Tails = append(in.Tails, TornTail{name, end})
	}
	wal.Data = data[:end.Intact]
	return wal, nil
}

// checkPosition compares the store with the evidence outside its directory.
//
// The synced file holds the store's ID and two positions. The store must have reached the acknowledged one within the
// same boot, and the durable one otherwise. minGeneration is the last generation that the node has stored. A store
// that release 0.3.0 or earlier created has neither an ID nor commit numbers until a later release writes to it.
func (in *Inspection) checkPosition(minGeneration uint64) error {
	have, want := in.Meta.Position, in.Synced.RequiredPosition(in.BootID)
	// After a rollback, release 0.3.0 or earlier may have replaced the store without updating the synced file. There
	// are two signs of that. With isOutdated, the file lacks a generation that the node has stored. With isRecreated,
	// the store has the file's generation, but its writes have neither an ID nor commit numbers.
	isOutdated := in.Synced.Acked.Generation < minGeneration
	isRecreated := in.Meta.StoreID == 0 && in.hasBatches && have.Generation == in.Synced.Acked.Generation
	lacksCommits := have.IsBefore(want) && !isRecreated
	lacksGeneration := have.Generation < minGeneration && !in.LostPower
	isBehind := lacksCommits || lacksGeneration
	hasOtherID := in.Synced.StoreID != 0 && in.Synced.StoreID != in.Meta.StoreID
	// A store without an ID is foreign only if nothing else explains the difference.
	isMissingIDExplained := in.Meta.StoreID == 0 && (isBehind || isOutdated || isRecreated)
	switch {
	case hasOtherID && !isMissingIDExplained:
		return damaged("the store belongs to another node or an earlier incarnation")
	case isBehind:
		return damaged("the store is an older copy or has lost the end of its WAL")
	}
	return nil
}

// isLeftoverFile reports whether an interrupted store creation may have left the file.
func isLeftoverFile(file string) bool {
	ownPrefixes := []string{
		"MANIFEST-", "OPTIONS-", "CURRENT", "marker.", "temporary.", layout.UnsyncedFile, pebblefs.BallastPrefix,
		TempDir,
	}
	for _, p := range ownPrefixes {
		if strings.HasPrefix(file, p) {
			return true
		}
	}
	return outlivesStore(file) || strings.HasSuffix(file, ".log") || strings.HasSuffix(file, ".dbtmp")
}
