package membership

import (
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"

	"unkai/internal/core/paxos"
	"unkai/internal/peer/positions"
	"unkai/internal/store/datadir"
)

// paxosFile holds a manager's votes. A manager that lost a vote could help to choose a second topology for one
// epoch, so the file has a mirror. The mirror, which Save writes afterwards, restores the votes if an operator
// deletes the file or puts an older one back. Save does not fsync the mirror, and ignores a failure to write it.
//
// The file also counts its saves, which are part of the node's position (core/history).
type paxosFile struct {
	file      datadir.File
	positions *positions.Tracker
	log       *slog.Logger

	votes uint64 // The manager's lock guards it after countVotes
}

// storedVotes is the content of the file.
type storedVotes struct {
	paxos.State
	Votes uint64 `json:"votes,omitempty"`
}

// countVotes loads the number of saves.
func (f *paxosFile) countVotes() (uint64, error) {
	_, stored, err := loadPaxosState(f.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	f.votes = stored.Votes
	if _, mirrored, err := loadPaxosState(f.file.Mirror()); err == nil && stored.Precedes(mirrored.State) {
		f.votes = max(f.votes, mirrored.Votes) // Load restores the file from the mirror
	}
	return f.votes, nil
}

func (f *paxosFile) Save(b []byte) error {
	next := storedVotes{Votes: f.votes + 1}
	if err := json.Unmarshal(b, &next.State); err != nil {
		return err
	}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := f.file.SaveWithMirror(append(text, '\n')); err != nil {
		return err
	}
	f.votes = next.Votes
	f.positions.SetVotes(f.votes)
	return nil
}

// Load first restores the file if its mirror is newer.
func (f *paxosFile) Load() ([]byte, error) {
	text, stored, err := loadPaxosState(f.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	mirrorText, mirrored, mirrorErr := loadPaxosState(f.file.Mirror())
	if mirrorErr != nil || !stored.Precedes(mirrored.State) {
		return text, err
	}
	f.log.Warn("restored this node's votes on the topology, which were missing or outdated", "file", string(f.file),
		"hint", "no data is affected; do not delete or restore single files of a data directory")
	return mirrorText, f.file.Save(mirrorText)
}

func loadPaxosState(file datadir.File) (text []byte, state storedVotes, err error) {
	if text, err = file.Load(); err == nil {
		err = json.Unmarshal(text, &state)
	}
	return text, state, err
}
