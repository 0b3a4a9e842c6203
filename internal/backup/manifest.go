package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
)

// This file saves the manifest and its mirror, and chooses between them when a directory is opened.

const (
	manifestName = "backup.json"
	// mirrorName is a second copy of the manifest. It is written after the first.
	mirrorName = "backup.copy.json"
)

// Manifest describes a backup directory. From format 3 it lists every file of the backup. An update changes only
// Update, Format and Staged until it commits, except for the parts that have no files yet.
type Manifest struct {
	Format    int    `json:"format"`
	Cluster   string `json:"cluster"`
	Parts     int    `json:"parts"`
	Prefix    []byte `json:"prefix,omitempty"`
	Update    int    `json:"run"`
	ID        uint64 `json:"id,omitempty"` // also in the header of each file
	Complete  bool   `json:"complete"`     // the last committed update had no gaps
	StartedAt int64  `json:"began"`        // Unix milliseconds
	EndedAt   int64  `json:"ended,omitempty"`
	// CommittedUpdate is the last update that has committed, or 0 if 0.8.0 or earlier wrote the manifest.
	CommittedUpdate int `json:"committed_run,omitempty"`
	// LastCompleteAt is when the last complete update before this one started, or 0 if that is unknown.
	LastCompleteAt int64 `json:"last_complete,omitempty"`
	// Keys is the number of keys after the last update that ended, or 0 if 0.6.0 or earlier wrote the manifest.
	Keys int64 `json:"keys,omitempty"`
	// FirstEpoch is the Settings.Epoch at the start of the last complete update, or of the first update.
	FirstEpoch uint32 `json:"first_epoch,omitempty"`
	// Shrinkage lists the classes of keys that have shrunk up to the last committed update.
	Shrinkage []Shrinkage `json:"shrinkage,omitempty"`
	// LacksSettings means that Settings is incomplete or may be outdated.
	LacksSettings bool `json:"lacks_settings,omitempty"`
	// NewestUpdates is the update that wrote each part's newest file, in formats 1 and 2.
	NewestUpdates []int `json:"newest,omitempty"`

	// Reconstructed reports that Files was reconstructed from file headers after the manifest was lost.
	Reconstructed bool      `json:"recovered,omitempty"`
	Settings      *Settings `json:"settings,omitempty"`
	// Files lists each part's files, newest first. The last one holds the full part.
	Files [][]manifestEntry `json:"files,omitempty"`
	// Staged is not nil from the start of an update until it ends. It has the entries of Files that the commit will
	// replace. A restore ignores them, and the next update continues from them.
	Staged [][]manifestEntry `json:"staged,omitempty"`
	// PreviousChecksum is the checksum that the mirror had when this manifest was written.
	PreviousChecksum string `json:"previous,omitempty"`
	// Checksum is the SHA-256 of the manifest file with zeros in this field.
	Checksum string `json:"checksum,omitempty"`
}

// IsWhole reports whether the last update has read all keys and all settings.
func (m *Manifest) IsWhole() bool { return m.Complete && !m.LacksSettings }

// hasSameUpdate reports whether two manifests describe the same committed update of one backup.
func (m *Manifest) hasSameUpdate(other *Manifest) bool {
	return m.ID == other.ID && m.CommittedUpdate == other.CommittedUpdate && m.EndedAt == other.EndedAt
}

// hasSameSource reports whether two backups are of the same cluster and prefix.
func (m *Manifest) hasSameSource(other *Manifest) bool {
	return m.Cluster == other.Cluster && bytes.Equal(m.Prefix, other.Prefix)
}

// hasUnfinishedFiles reports whether Files has parts of an update that stopped early. That update was the first one, or
// one of release 0.8.0 or earlier.
func (m *Manifest) hasUnfinishedFiles() bool {
	endedWithGaps := m.Format >= storedFormat && m.EndedAt != 0
	return !m.Complete && !m.Reconstructed && !endedWithGaps
}

// manifestEntry is a file that the manifest lists.
type manifestEntry struct {
	Name string `json:"name"`
	ID   uint64 `json:"id,omitempty"` // as in the file's header; 0 in formats 1 and 2
	// Problem is why the file cannot be used, if that was known when the list was reconstructed.
	Problem string `json:"fault,omitempty"`
}

var (
	zeroChecksum = strings.Repeat("0", 2*sha256.Size)

	errMissing = errors.New("missing")
	errForeign = errors.New("belongs to another backup, or to another version of this one")
)

func sha256Hex(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// replaceChecksum replaces the value of the checksum field.
func replaceChecksum(text []byte, old, with string) []byte {
	const field = "\n  \"checksum\": \""
	return bytes.Replace(text, []byte(field+old), []byte(field+with), 1)
}

// readManifest reads and verifies one copy of the manifest.
func readManifest(path string) (*Manifest, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, causeOf(err)
	}
	m := new(Manifest)
	if json.Unmarshal(text, m) != nil {
		return nil, errors.New("corrupt: not a valid manifest")
	}
	listed := len(m.NewestUpdates)
	switch {
	case m.Format > newestFormat:
		return nil, newerFormatError(m.Format)
	case m.Format >= storedFormat || m.Checksum != "":
		if sha256Hex(replaceChecksum(text, m.Checksum, zeroChecksum)) != m.Checksum {
			return nil, errCorrupt
		}
		listed = len(m.Files)
	}
	listsAllParts := listed == m.Parts && (m.Staged == nil || len(m.Staged) == m.Parts)
	if m.Format < 1 || m.Parts < 1 || m.Parts > maxParts || !listsAllParts {
		return nil, errors.New("corrupt: not a valid manifest")
	}
	return m, nil
}

// causeOf strips the path from a file error, because a Problem already names the file.
func causeOf(err error) error {
	inPath, hasPath := errors.AsType[*fs.PathError](err)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errMissing
	case errors.Is(err, io.EOF):
		return errors.New("empty")
	case hasPath:
		return inPath.Err
	}
	return err
}

// saveManifest writes both copies of the manifest. Each is replaced atomically.
func (d *Directory) saveManifest() error {
	m := &d.Manifest
	m.PreviousChecksum = d.mirrorChecksum
	m.Checksum = zeroChecksum
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	text = append(text, '\n')
	m.Checksum = sha256Hex(text)
	text = replaceChecksum(text, zeroChecksum, m.Checksum)
	for _, name := range []string{manifestName, mirrorName} {
		// The listed files, and then the first copy, must be durable before the next rename.
		if err := syncDir(d.path); err != nil {
			return err
		}
		err := d.createFile(name, func(w io.Writer) error {
			_, err := w.Write(text)
			return err
		})
		if err != nil {
			return err
		}
	}
	d.mirrorChecksum = m.Checksum
	return syncDir(d.path)
}

// loadManifest chooses the manifest that describes the directory, or reconstructs one.
// names lists the parts' files that exist in the directory. With write, a directory without a backup is valid.
func (d *Directory) loadManifest(names []string, write bool) error {
	// A concurrent update replaces the mirror last. In this order, the mirror is never the newer copy.
	mirror, mirrorErr := readManifest(d.pathOf(mirrorName))
	main, mainErr := readManifest(d.pathOf(manifestName))
	if mirrorErr == nil && mirror.Format < storedFormat {
		mirror, mirrorErr = nil, errForeign
	}
	if mirror != nil {
		d.mirrorChecksum = mirror.Checksum
	}
	_, isNewer := errors.AsType[newerFormatError](mainErr)
	switch {
	case copiesDisagree(main, mirror):
		if d.prefersMirror(main, mirror) {
			main, mainErr = nil, errForeign
		} else {
			mirror, mirrorErr = nil, errForeign
		}
	case mirror == nil && isNewer && (write || len(names) == 0):
		// No checksum has verified the format number, so it may be corrupt. A reader that has files therefore
		// skips this case, and reconstructs the manifest from their headers.
		return mainErr
	case errors.Is(mainErr, fs.ErrPermission):
		return fmt.Errorf("%s: %w", manifestName, mainErr)
	case errors.Is(mainErr, errMissing) && errors.Is(mirrorErr, errMissing) && len(names) == 0:
		if write {
			return nil
		}
		return errors.New("no backup found in this directory")
	}
	if mainErr != nil {
		d.addProblem(manifestName, mainErr)
	}
	// The mirror does not exist in formats 1 and 2, or if the first save was interrupted.
	mustHaveMirror := main != nil && main.Format >= storedFormat && main.Complete && main.Staged == nil
	if mirrorErr != nil && (mustHaveMirror || !errors.Is(mirrorErr, errMissing)) {
		d.addProblem(mirrorName, mirrorErr)
	}
	switch {
	case main != nil && main.Format >= storedFormat:
		d.Manifest = *main
	case mirror != nil && mainErr != nil:
		d.Manifest = *mirror
	default: // The manifest is lost, or is in format 1 or 2, which has no list of files
		d.reconstructManifest(main, names)
	}
	if d.Manifest.Reconstructed && len(d.problems) == 0 {
		d.addProblem(manifestName, errors.New("was lost, and the update that rebuilds it was interrupted"))
	}
	d.classifyUnlisted(names)
	return nil
}

// copiesDisagree reports whether both copies of the manifest are readable, but are from different
// histories. After a crash, the mirror may be one save behind.
func copiesDisagree(main, mirror *Manifest) bool {
	if main == nil || mirror == nil {
		return false
	}
	return mirror.Checksum != main.Checksum && mirror.Checksum != main.PreviousChecksum
}

// prefersMirror decides between two copies that disagree. The one that matches more files wins.
func (d *Directory) prefersMirror(main, mirror *Manifest) bool {
	inMain := d.countMatches(main, math.MaxInt)
	inMirror := d.countMatches(mirror, math.MaxInt)
	if inMirror != inMain {
		return inMirror > inMain
	}
	return inMirror > 0 && mirror.Update >= main.Update
}

// classifyUnlisted records the files that the manifest does not list. They are never read.
func (d *Directory) classifyUnlisted(names []string) {
	hasEnded := d.Manifest.Complete && d.Manifest.Staged == nil
	for _, name := range d.Manifest.unlistedFiles(names) {
		switch update := parseName(name).update; {
		case update > d.Manifest.Update:
			d.addProblem(name, errors.New(
				"not used: it is newer than the manifest, so one of them does not belong here"))
		case d.Manifest.Reconstructed:
			d.addProblem(name, errors.New("not used: it does not fit the other files"))
		case update < d.Manifest.Update || hasEnded: // an interrupted update leaves unlisted files
			d.ignored = append(d.ignored, name)
		}
	}
}

func (m *Manifest) unlistedFiles(names []string) []string {
	listed := map[string]bool{}
	for _, f := range slices.Concat(slices.Concat(m.Files, m.Staged)...) {
		listed[f.Name] = true
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return listed[name] })
}

// checkHeader returns an error unless h is the header of the listed file f.
func (m *Manifest) checkHeader(part int, f manifestEntry, h *Header) error {
	switch {
	case h.Cluster != m.Cluster || h.Parts != m.Parts || !bytes.Equal(h.Prefix, m.Prefix):
		return errForeign
	case h.Part != part:
		return fmt.Errorf("contains part %d instead of part %d", h.Part, part)
	case h.ID != f.ID:
		return errForeign
	}
	return nil
}

// countMatches counts, up to limit, the files that m lists and that have the expected header.
func (d *Directory) countMatches(m *Manifest, limit int) (n int) {
	for part, files := range m.Files {
		for _, f := range files {
			if h, err := d.readHeader(f.Name); err == nil && m.checkHeader(part, f, h) == nil {
				n++
				if n == limit {
					return n
				}
			}
		}
	}
	return n
}
