package disk

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/salvage"
)

// Pebble cannot rewrite a blob file that has a corrupt block, so the file's garbage would stay forever. An
// evacuation writes the file's live values again as ordinary writes. A rewrite pass then drops the old references,
// and Pebble deletes the file. blobRewriter finds such files and pauses Pebble's rewrites after each failed one.

// maxEvacuations is the number of evacuations that must fail to read a corrupt value before the
// next one replaces it with a placeholder. The pauses between them add up to about a minute,
// or less in a full store.
const maxEvacuations = 8

// evacuation is the progress on the latest corrupt blob file. Only reclaim jobs use it, and they run
// one at a time.
type evacuation struct {
	fileID   uint64
	attempts int // Evacuations of that file that have run to their end
}

// runEvacuation evacuates a blob file, and requests the pass that drops the old references.
func (r *reclaimer) runEvacuation(id uint64) error {
	state := &r.evacuation
	if state.fileID != id {
		*state = evacuation{fileID: id}
	}
	// remains means that some records are still in the file, so a pass could not free it yet.
	remains, err := r.newEvacuator().Evacuate(r.ctx, id, state.attempts >= maxEvacuations)
	if err != nil {
		return err
	}
	state.attempts++
	if !remains {
		r.requestRewritePass()
	}
	return nil
}

// resumeRewrites runs after a pass. It ends the pause if no SSTable references the evacuated file.
// Otherwise, for example while a snapshot needs the file, the pause limits how often passes repeat.
func (r *reclaimer) resumeRewrites() error {
	state := &r.evacuation
	if state.attempts == 0 {
		return nil
	}
	levels, err := r.db.SSTables()
	if err != nil {
		return err
	}
	for _, t := range slices.Concat(levels...) {
		for _, id := range t.GetBlobReferenceFiles() {
			if uint64(id) == state.fileID {
				return nil
			}
		}
	}
	r.db.rewrites.corruptFile.CompareAndSwap(state.fileID, 0)
	r.db.rewrites.limitPause(0)
	*state = evacuation{}
	return nil
}

func (r *reclaimer) newEvacuator() *salvage.Evacuator {
	commit := func(batch *pebble.Batch) error {
		if err := r.space.admitReserved(int64(batch.Len())); err != nil {
			return err
		}
		return r.commits.commitBatch(&writeBatch{Batch: batch})
	}
	return &salvage.Evacuator{DB: r.db.DB, RunExclusive: r.commits.runExclusive, Commit: commit}
}
