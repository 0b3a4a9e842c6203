package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// Salvage builds a new store in a subdirectory, whose name records the step to resume after a crash.
const (
	salvageTemp       = "salvage.tmp"        // Incomplete or no longer needed
	salvageBuilt      = "salvage.built"      // Complete; the damaged files are being moved away
	salvageInstalling = "salvage.installing" // Its files are being linked into the store's directory

	// setAsidePrefix starts the names of the subdirectories that hold the files of damaged stores.
	setAsidePrefix = "damaged-"
)

// SalvageReport describes the work of Salvage. It is zero for an intact store.
type SalvageReport struct {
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

// Salvage turns a closed store that is damaged or missing into one that Open accepts with the same
// configuration. It keeps the newest version of every readable record, so a key whose later versions
// are lost gets an older one. It can be repeated after a crash. Index entries may be lost, so the
// caller must first mark the secondary indexes as not built.
//
// A store that only lacks its last writes is normally accepted in place (isSalvageableInPlace). Any other
// damage needs free space for a copy of the records.
func Salvage(cfg Config) (SalvageReport, error) { return runSalvager(cfg, false) }

// Rebuild is like Salvage, but copies the records even if Open accepts the store. That removes the
// blocks at which scans stop.
func Rebuild(cfg Config) (SalvageReport, error) { return runSalvager(cfg, true) }

// FindDamage reads all records of a closed store. It returns why some may be lost, or "".
func FindDamage(cfg Config) (reason string, _ error) {
	r, err := OpenReader(cfg)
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

func runSalvager(cfg Config, mustRebuild bool) (SalvageReport, error) {
	cfg.setDefaults()
	cfg.OnFailure = nil
	s := &salvager{cfg: cfg, dir: cfg.directory(), mustRebuild: mustRebuild}
	if err := s.run(); err != nil {
		return s.report, fmt.Errorf("salvaging the store in %s: %w", cfg.Dir, err)
	}
	return s.report, nil
}

// salvager holds the state of one Salvage or Rebuild call.
type salvager struct {
	cfg    Config
	dir    directory
	report SalvageReport

	mustRebuild bool // Copy the records even if the store is not damaged
}

func (s *salvager) run() error {
	lock, err := s.dir.lock()
	if err != nil {
		return err
	}
	if err := errors.Join(s.makeConsistent(), lock.Close()); err != nil || s.report.Reason == "" {
		return err
	}
	// The files are consistent now, but may lack acknowledged writes. Opening them with acceptLoss records their
	// state as the one that the next Open expects.
	e, err := openEngine(s.cfg, true /* acceptLoss */)
	if err != nil {
		return err
	}
	stats := e.Stats()
	s.report.Records = stats.Items + stats.Tombstones + stats.Promises
	return e.Close()
}

// makeConsistent leaves files in the directory that form one state of a store. If that needs a copy,
// it runs the steps that remain of buildStore, moveDamagedFiles and installStore.
// inspectStore reports salvageBuilt and salvageInstalling as damage, so an interrupted salvage resumes here.
func (s *salvager) makeConsistent() error {
	in, err := inspectStore(&s.cfg)
	if err == nil && s.mustRebuild {
		err = damaged("the store has unreadable blocks")
		in.isConsistent = false
	}
	damage, ok := errors.AsType[*DamageError](err)
	if !ok {
		return err
	}
	s.report.Reason = damage.Reason
	if in.isSalvageableInPlace() {
		// The checkpoint holds derived state, such as the Merkle trees, which may include the lost writes.
		return s.dir.remove(checkpointFile)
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
	if salvaged != salvageInstalling {
		if err := s.moveDamagedFiles(); err != nil {
			return err
		}
	}
	return s.installStore()
}

// findSalvagedStore returns the subdirectory with the complete result of an interrupted Salvage, or "".
func findSalvagedStore(dir directory) (string, error) {
	for _, name := range []string{salvageInstalling, salvageBuilt} {
		exists, err := dir.exists(name)
		if err != nil {
			return "", err
		}
		if exists {
			return name, nil
		}
	}
	return "", nil
}

func (s *salvager) removeTemp() error { return s.dir.removeByPrefix(salvageTemp) }

// advanceStep durably renames the subdirectory, which records that a step is complete.
func (s *salvager) advanceStep(from, to string) error {
	if err := s.dir.fs.Rename(s.dir.join(from), s.dir.join(to)); err != nil {
		return err
	}
	return s.dir.sync()
}

// buildStore copies the readable records into a new store in a subdirectory.
func (s *salvager) buildStore() error {
	if err := errors.Join(s.removeTemp(), s.dir.removeByPrefix(pebblefs.BallastPrefix)); err != nil {
		return err
	}
	from, err := OpenReader(s.cfg)
	if err != nil {
		return err
	}
	defer from.Close()
	cfg := s.cfg
	cfg.Dir = s.dir.join(salvageTemp)
	cfg.Sync = SyncOff // Close fsyncs the WAL before the rename
	cfg.MinGeneration = 0
	cfg.SyncedFile = ""
	to, err := Open(cfg)
	if err != nil {
		return err
	}
	c := &storeCopier{from: from, to: to, batch: to.db.NewBatch(), lastLog: time.Now()}
	if err := errors.Join(to.commits.runExclusive(c.copyStore), to.Close()); err != nil {
		return err
	}
	s.report.Unreadable = c.unreadable
	return s.advanceStep(salvageTemp, salvageBuilt)
}

// moveDamagedFiles collects the old files inside the new store, where a second attempt finds them.
func (s *salvager) moveDamagedFiles() error {
	names, err := s.dir.list()
	if err != nil {
		return err
	}
	isKept := func(name string) bool { return name == salvageBuilt || name == salvageTemp || outlivesStore(name) }
	names = slices.DeleteFunc(names, isKept)
	if len(names) > 0 {
		target := s.dir.child(salvageBuilt).child(setAsidePrefix)
		if err := target.create(); err != nil {
			return err
		}
		for _, name := range names {
			if err := s.dir.fs.Rename(s.dir.join(name), target.join(name)); err != nil {
				return err
			}
		}
		if err := errors.Join(target.sync(), s.dir.sync()); err != nil {
			return err
		}
	}
	return s.advanceStep(salvageBuilt, salvageInstalling)
}

// installStore links the new files, so that the subdirectory stays complete until the last step.
func (s *salvager) installStore() error {
	built := s.dir.child(salvageInstalling)
	names, err := built.list()
	if err != nil {
		return err
	}
	if slices.Contains(names, setAsidePrefix) {
		s.report.SetAsideIn, err = setAsideDirectory(s.dir, built.child(setAsidePrefix))
		if err != nil {
			return err
		}
	}
	for _, name := range slices.DeleteFunc(names, outlivesStore) {
		if err := s.dir.remove(name); err != nil {
			return err
		}
		if err := vfs.LinkOrCopy(s.dir.fs, built.join(name), s.dir.join(name)); err != nil {
			return err
		}
	}
	if err := errors.Join(s.removeTemp(), s.dir.sync()); err != nil {
		return err
	}
	if err := s.advanceStep(salvageInstalling, salvageTemp); err != nil {
		return err
	}
	return s.removeTemp()
}

// SpaceUsage describes a store's disk, in bytes.
type SpaceUsage struct {
	Data int64 // SSTables and blob files
	Free int64 // Including the ballast, which is the files that the store deletes when the disk is full
	// CopyShortfall estimates how much more must be free for Salvage or Rebuild to copy the store.
	CopyShortfall int64
}

// MeasureSpace measures a store, which may be open, damaged or missing.
func MeasureSpace(cfg Config) (u SpaceUsage, err error) {
	dir := cfg.directory()
	names, err := dir.list()
	if err != nil {
		return u, err
	}
	usage, err := dir.fs.GetDiskUsage(dir.path)
	if errors.Is(err, fs.ErrNotExist) {
		usage, err = dir.fs.GetDiskUsage(dir.parent().path)
	}
	if err != nil {
		return u, err
	}
	leftovers, err := dir.child(salvageTemp).list()
	u.Free = int64(usage.AvailBytes) + sumFileSizes(dir.child(salvageTemp), leftovers...)
	overhead := int64(defaultReserve(dir.fs, dir.path))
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
	hasCopy := slices.Contains(names, salvageBuilt) || slices.Contains(names, salvageInstalling)
	if len(names) > 0 && !hasCopy {
		u.CopyShortfall = max(0, u.Data+overhead-u.Free)
	}
	return u, err
}

// sumFileSizes skips the files that no longer exist.
func sumFileSizes(dir directory, names ...string) (total int64) {
	for _, name := range names {
		if info, err := dir.fs.Stat(dir.join(name)); err == nil {
			total += info.Size()
		}
	}
	return total
}

// IsOutOfSpace reports whether more free space can fix an error of Open, Salvage or Rebuild.
func IsOutOfSpace(err error) bool { return errors.Is(err, store.ErrFull) || pebblefs.IsDiskFull(err) }
