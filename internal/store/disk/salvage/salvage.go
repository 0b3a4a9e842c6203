package salvage

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
)

// Run builds a new store in a subdirectory, whose name records the step to resume after a crash.
const (
	TempDir       = "salvage.tmp"        // Incomplete or no longer needed
	BuiltDir      = "salvage.built"      // Complete; the damaged files are being moved away
	InstallingDir = "salvage.installing" // Its files are being linked into the store's directory

	// setAsidePrefix starts the names of the subdirectories that hold the files of damaged stores.
	setAsidePrefix = "damaged-"
)

// Report describes the work of Run. It is zero for an intact store.
type Report struct {
	// Reason is the Reason of the store's DamageError.
	Reason string
	// Rebuilt means that the records were copied into a new store.
	Rebuilt bool
	// Records counts the store's records, including tombstones.
	Records int64
	// Unreadable counts the copied keys whose value is lost. Reading them returns store.ErrCorrupt.
	Unreadable int64
	// SetAsideIn is the directory with the files of the damaged store, or "". Only an operator deletes it.
	SetAsideIn string
}

// Engine does the parts of a salvage that need an open store.
type Engine interface {
	// BuildStore durably creates a store in dir, with the keys of Reader.CopyKeys and the reader's metadata.
	BuildStore(dir string, from *Reader) (unreadable int64, err error)
	// AcceptLoss opens the consistent store, and records its state as the one that the next start expects.
	AcceptLoss() (records int64, err error)
}

// FindDamage reads all records of a closed store. It returns why some may be lost, or "".
func FindDamage(f Files) (reason string, _ error) {
	r, err := OpenReader(f)
	if err != nil {
		return "", err
	}
	defer r.Close()
	if damage := r.Damage(); damage != nil {
		return damage.Reason, nil
	}
	for rec, ok := r.Next(); ok; rec, ok = r.Next() {
		if rec.IsUnreadable {
			return "a record is corrupt", nil
		}
	}
	if losses := r.Losses(); len(losses) > 0 {
		return losses[0].Reason, nil
	}
	return "", nil
}

// Run turns a closed store that is damaged or missing into one that passes Inspect. It keeps the newest version of
// every readable record, so a key whose later versions are lost gets an older one. It can be repeated after a crash.
//
// A store that only lacks its last writes is normally accepted in place (isSalvageableInPlace). Any other
// damage needs free space for a copy of the records. With mustRebuild, Run also copies an intact store.
func Run(f Files, engine Engine, mustRebuild bool) (Report, error) {
	s := &salvager{files: f, dir: f.Dir, engine: engine, mustRebuild: mustRebuild}
	if err := s.run(); err != nil {
		return s.report, fmt.Errorf("salvaging the store in %s: %w", f.Dir.Path, err)
	}
	return s.report, nil
}

// salvager holds the state of one call of Run.
type salvager struct {
	files  Files
	dir    layout.Directory
	engine Engine
	report Report

	mustRebuild bool // Copy the records even if the store is not damaged
}

func (s *salvager) run() error {
	lock, err := s.dir.Lock()
	if err != nil {
		return err
	}
	if err := errors.Join(s.makeConsistent(), lock.Close()); err != nil || s.report.Reason == "" {
		return err
	}
	// The files are consistent now, but may lack acknowledged writes.
	s.report.Records, err = s.engine.AcceptLoss()
	return err
}

// makeConsistent leaves files in the directory that form one state of a store. If that needs a copy,
// it runs the steps that remain of buildStore, moveDamagedFiles and installStore.
// Inspect reports BuiltDir and InstallingDir as damage, so an interrupted salvage resumes here.
func (s *salvager) makeConsistent() error {
	in, err := Inspect(s.files)
	if err == nil && s.mustRebuild {
		err = damaged("the store has unreadable blocks")
		in.IsConsistent = false // Rules out a salvage in place
	}
	damage, ok := errors.AsType[*DamageError](err)
	if !ok {
		return err
	}
	s.report.Reason = damage.Reason
	if in.isSalvageableInPlace() {
		// The checkpoint holds derived state, such as the Merkle trees, which may include the lost writes.
		return s.dir.Remove(layout.CheckpointFile)
	}
	s.report.Rebuilt = true
	salvaged, err := findSalvagedStore(s.dir)
	if err != nil {
		return err
	}
	if salvaged == "" {
		if err := s.buildStore(); err != nil {
			return errors.Join(err, s.removeTemp())
		}
	}
	if salvaged != InstallingDir {
		if err := s.moveDamagedFiles(); err != nil {
			return err
		}
	}
	return s.installStore()
}

// findSalvagedStore returns the subdirectory with the complete result of an interrupted Run, or "".
func findSalvagedStore(dir layout.Directory) (string, error) {
	for _, name := range []string{InstallingDir, BuiltDir} {
		exists, err := dir.Exists(name)
		if err != nil {
			return "", err
		}
		if exists {
			return name, nil
		}
	}
	return "", nil
}

func (s *salvager) removeTemp() error { return s.dir.RemoveByPrefix(TempDir) }

// advanceStep durably renames the subdirectory, which records that a step is complete.
func (s *salvager) advanceStep(from, to string) error {
	if err := s.dir.FS.Rename(s.dir.Join(from), s.dir.Join(to)); err != nil {
		return err
	}
	return s.dir.Sync()
}

// buildStore copies the readable records into a new store in a subdirectory. It first deletes the ballast, whose space
// the copy may need.
func (s *salvager) buildStore() error {
	if err := errors.Join(s.removeTemp(), s.dir.RemoveByPrefix(pebblefs.BallastPrefix)); err != nil {
		return err
	}
	from, err := OpenReader(s.files)
	if err != nil {
		return err
	}
	defer from.Close()
	s.report.Unreadable, err = s.engine.BuildStore(s.dir.Join(TempDir), from)
	if err != nil {
		return err
	}
	return s.advanceStep(TempDir, BuiltDir)
}

// moveDamagedFiles collects the old files inside the new store, where a second attempt finds them.
func (s *salvager) moveDamagedFiles() error {
	names, err := s.dir.List()
	if err != nil {
		return err
	}
	isKept := func(name string) bool { return name == BuiltDir || name == TempDir || outlivesStore(name) }
	names = slices.DeleteFunc(names, isKept)
	if len(names) > 0 {
		target := s.dir.Child(BuiltDir).Child(setAsidePrefix)
		if err := target.Create(); err != nil {
			return err
		}
		for _, name := range names {
			if err := s.dir.FS.Rename(s.dir.Join(name), target.Join(name)); err != nil {
				return err
			}
		}
		if err := errors.Join(target.Sync(), s.dir.Sync()); err != nil {
			return err
		}
	}
	return s.advanceStep(BuiltDir, InstallingDir)
}

// installStore links the new files, so that the subdirectory stays complete until the last step.
func (s *salvager) installStore() error {
	built := s.dir.Child(InstallingDir)
	names, err := built.List()
	if err != nil {
		return err
	}
	if slices.Contains(names, setAsidePrefix) {
		s.report.SetAsideIn, err = setAsideDirectory(s.dir, built.Child(setAsidePrefix))
		if err != nil {
			return err
		}
	}
	for _, name := range slices.DeleteFunc(names, outlivesStore) {
		if err := s.dir.Remove(name); err != nil {
			return err
		}
		if err := vfs.LinkOrCopy(s.dir.FS, built.Join(name), s.dir.Join(name)); err != nil {
			return err
		}
	}
	if err := errors.Join(s.removeTemp(), s.dir.Sync()); err != nil {
		return err
	}
	if err := s.advanceStep(InstallingDir, TempDir); err != nil {
		return err
	}
	return s.removeTemp()
}

// SpaceUsage describes a store's disk, in bytes.
type SpaceUsage struct {
	Data int64 // SSTables and blob files
	Free int64 // Including the ballast, which is the files that the store deletes when the disk is full
	// CopyShortfall estimates how much more must be free for Run to copy the store.
	CopyShortfall int64
}

// MeasureSpace measures a store, which may be open, damaged or missing.
func MeasureSpace(f Files) (u SpaceUsage, err error) {
	dir := f.Dir
	names, err := dir.List()
	if err != nil {
		return u, err
	}
	usage, err := dir.FS.GetDiskUsage(dir.Path)
	if errors.Is(err, fs.ErrNotExist) {
		usage, err = dir.FS.GetDiskUsage(dir.Parent().Path)
	}
	if err != nil {
		return u, err
	}
	leftovers, err := dir.Child(TempDir).List()
	u.Free = int64(usage.AvailBytes) + sumFileSizes(dir.Child(TempDir), leftovers...)
	overhead := int64(layout.DefaultReserve(dir.FS, dir.Path))
	for _, name := range names {
		switch size := sumFileSizes(dir, name); {
		case strings.HasPrefix(name, pebblefs.BallastPrefix):
			u.Free += size
		case strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob"):
			u.Data += size
		default:
			overhead += size
		}
	}
	hasCopy := slices.Contains(names, BuiltDir) || slices.Contains(names, InstallingDir)
	if len(names) > 0 && !hasCopy {
		u.CopyShortfall = max(0, u.Data+overhead-u.Free)
	}
	return u, err
}

// sumFileSizes skips the files that no longer exist.
func sumFileSizes(dir layout.Directory, names ...string) (total int64) {
	for _, name := range names {
		if info, err := dir.FS.Stat(dir.Join(name)); err == nil {
			total += info.Size()
		}
	}
	return total
}

// IsOutOfSpace reports whether more free space can fix an error of disk.Open or Run.
func IsOutOfSpace(err error) bool { return errors.Is(err, store.ErrFull) || pebblefs.IsDiskFull(err) }
