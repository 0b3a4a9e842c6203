package disk

import (
	"cmp"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/salvage"
)

const (
	copyBatchBytes  = 256 << 10       // The copier checks the free space after each batch of this size
	copyLogInterval = 5 * time.Second // Between two progress messages
)

// Salvage turns a closed store that is damaged or missing into one that Open accepts with the same
// configuration. See [salvage.Run]. Index entries may be lost, so the caller must first mark the secondary indexes as
// not built.
func Salvage(cfg Config) (salvage.Report, error) { return runSalvage(cfg, false /* mustRebuild */) }

// Rebuild is like Salvage, but copies the records even if Open accepts the store. That removes the
// blocks at which scans stop.
func Rebuild(cfg Config) (salvage.Report, error) { return runSalvage(cfg, true /* mustRebuild */) }

func runSalvage(cfg Config, mustRebuild bool) (salvage.Report, error) {
	cfg.setDefaults()
	cfg.OnFailure = nil
	return salvage.Run(cfg.Files(), salvageEngine{cfg}, mustRebuild)
}

// salvageEngine implements [salvage.Engine].
type salvageEngine struct{ cfg Config }

func (s salvageEngine) AcceptLoss() (records int64, err error) {
	e, err := openEngine(s.cfg, true /* acceptLoss */)
	if err != nil {
		return 0, err
	}
	stats := e.Stats()
	return stats.Items + stats.Tombstones + stats.Promises, e.Close()
}

func (s salvageEngine) BuildStore(dir string, from *salvage.Reader) (unreadable int64, err error) {
	cfg := s.cfg
	cfg.Dir = dir
	cfg.Sync = SyncOff // Close fsyncs the WAL
	cfg.MinGeneration = 0
	cfg.SyncedFile = ""
	to, err := Open(cfg)
	if err != nil {
		return 0, err
	}
	c := &storeCopier{from: from, to: to, batch: to.db.newBatch(), lastLog: time.Now()}
	err = errors.Join(to.commits.runExclusive(c.copyStore), to.Close())
	return c.unreadable, err
}

// storeCopier copies a damaged store into a new one. It runs on the new store's committer. It writes in key
// order and without commit numbers, so that the SSTables do not overlap and need no compaction.
// A normal commit writes its number under one fixed key, which would be in every flushed SSTable. The copier makes
// one such commit at the end, in copyMetadata.
type storeCopier struct {
	from       *salvage.Reader
	to         *Engine
	batch      *writeBatch
	lastLog    time.Time
	unreadable int64 // Keys that got a placeholder
}

// copyStore copies the records, the secondary index entries and the metadata.
func (c *storeCopier) copyStore() error {
	copied, err := c.from.CopyKeys(c.to.cfg.DropUnreadable, c.setKey)
	if err != nil {
		return err
	}
	c.unreadable = copied.Unreadable
	c.to.commits.total.Add(copied.Counts)
	return c.copyMetadata()
}

// setKey adds a key to the batch, and applies the batch once it is full.
func (c *storeCopier) setKey(key, value []byte) error {
	if err := c.batch.Set(key, value, nil); err != nil || c.batch.Len() < copyBatchBytes {
		return err
	}
	if err := cmp.Or(c.to.health.checkOpen(), c.to.space.admitValue(true /* grows */)); err != nil {
		return err
	}
	if time.Since(c.lastLog) >= copyLogInterval {
		c.lastLog = time.Now()
		lastBucket := kv.Bucket(c.to.cfg.Buckets - 1)
		c.to.health.log.Info("copying the readable records of the damaged store",
			"percent", 100*int(layout.BucketOf(key, lastBucket))/c.to.cfg.Buckets)
	}
	c.to.space.recordWritten(int64(c.batch.Len()))
	c.to.db.guard.Unthrottled.Store(true) // No client competes for the disk; a space sample may clear the flag
	defer c.batch.Reset()
	return c.to.db.Apply(c.batch.Batch, pebble.NoSync)
}

// copyMetadata deletes the state of the due index, so that the sweeper backfills the index.
// The due index lists keys by the time at which they expire or need a purge, and is not copied.
func (c *storeCopier) copyMetadata() error {
	meta, b := c.from.Metadata(), c.batch
	b.set(layout.GenerationKey, layout.EncodeNumbers(nil, layout.GenerationKey, meta.Position.Generation))
	b.delete(dueStateKey)
	c.to.commits.putCounts(b)
	for bucket, ballot := range meta.MinBallots {
		key := layout.MinBallotKey(bucket)
		b.set(key, layout.EncodeNumbers(nil, key, uint64(ballot)))
	}
	for bucket, w := range meta.Watermarks {
		key := layout.WatermarkKey(bucket)
		b.set(key, layout.EncodeWatermark(key, w))
	}
	return c.to.commits.commitBatch(b)
}
