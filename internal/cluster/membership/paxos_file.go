package membership

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"

	"unkai/internal/core/paxos"
	"unkai/internal/store/datadir"
)

// paxosFile holds a manager's votes. A manager that lost a vote could help to choose a second topology for one
// epoch, so the file has a mirror. The mirror, which Save writes afterwards, restores the votes if an operator
// deletes the file or puts an older one back. Save does not fsync the mirror, and ignores a failure to write it.
type paxosFile struct {
	file datadir.File
	log  *slog.Logger
}

func (f paxosFile) Save(b []byte) error { return translateSaveError(f.file.SaveWithMirror(b)) }

// Load first restores the file if its mirror is newer.
func (f paxosFile) Load() ([]byte, error) {
	text, stored, err := loadPaxosState(f.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	mirrorText, mirrored, mirrorErr := loadPaxosState(f.file.Mirror())
	if mirrorErr != nil || !stored.Precedes(mirrored) {
		return text, err
	}
	f.log.Warn("restored this node's votes on the topology, which were missing or outdated", "file", string(f.file),
		"hint", "no data is affected; do not delete or restore single files of a data directory")
	return mirrorText, f.file.Save(mirrorText)
}

func loadPaxosState(file datadir.File) (text []byte, state paxos.State, err error) {
	if text, err = file.Load(); err == nil {
		err = json.Unmarshal(text, &state)
	}
	return text, state, err
}
