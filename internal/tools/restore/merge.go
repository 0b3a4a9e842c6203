package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
	"unkai/internal/tools/migrate/records"
)

const (
	// A chunk of keys ends before its request exceeds the admin server's limit, or its values use much memory.
	maxRequestBytes = 48 << 10
	maxChunkBytes   = 16 << 20
	// keyOverhead estimates the JSON bytes of an api.BackupKey without its key, and siblingOverhead those for
	// each sibling.
	keyOverhead     = 150
	siblingOverhead = 21
	// maxExampleKeys keeps the errors of Finish short. Further keys are only counted.
	maxExampleKeys = 5
)

// Merger selects the records of a backup that a recovered cluster lacks or has in an older version.
//
// A recovery can lose the latest writes of some keys, and clients keep writing after it. The Merger
// therefore asks the cluster about each key of the backup, so that it does not undo a newer write or
// delete. It reports the keys whose order is unknown, and leaves the decision to the operator.
type Merger struct {
	Target *Target       // ReadDataLoss must have succeeded
	Loss   *api.DataLoss // Its result
	Epochs backup.Epochs // Of the backup
	Next   func() (*records.Record, error)
	// PreferBackup also selects a record if it is unknown which version is newer.
	PreferBackup bool

	// Skipped counts the records whose keys keep their values, and Deleted those whose keys stay deleted.
	Skipped int64
	Deleted int64

	mu           sync.Mutex         // Guards Deleted and absent while records are being stored
	undecided    humanize.KeySample // Either value may be newer
	absent       humanize.KeySample // The backup's value may be newer than the delete
	expiring     humanize.KeySample // The backup's expiration time may be newer than the cluster's
	written      humanize.KeySample // An older backup may have supplied the cluster's value
	followsOlder bool               // The merge of an older backup has started before this one
	selected     []*records.Record  // Not yet returned by Read
	err          error              // Of Next
}

// Start must be called before a record is stored. It records the time of the backup in the cluster, because the merge
// of a newer one cannot tell the restored values from clients' writes.
// The cluster keeps only the oldest such time. backupAt is 0 if the time is unknown.
func (m *Merger) Start(ctx context.Context, backupAt int64) error {
	if _, err := m.compareKeys(ctx, api.CompareRequest{}); err != nil { // COMPAT(0.9.0): Refuse before any change
		return err
	}
	oldest := m.Loss.OldestBackupAt
	m.followsOlder = oldest != 0 && oldest < backupAt
	if backupAt == 0 || m.followsOlder || oldest == backupAt {
		return nil
	}
	_, _, err := adminclient.RecordBackupMerged.Post(ctx, m.Target.admin, api.MergeProgress{StartsBackupAt: backupAt})
	return err
}

// Read returns the next selected record. After the last one, it returns the error of Next.
func (m *Merger) Read(ctx context.Context) (*records.Record, error) {
	for len(m.selected) == 0 {
		if m.err != nil {
			return nil, m.err
		}
		if err := m.selectRecords(ctx, m.readChunk()); err != nil {
			return nil, err
		}
	}
	r := m.selected[0]
	m.selected = m.selected[1:]
	return r, nil
}

// readChunk returns the next records of the backup. It leaves an error of Next in m.err.
func (m *Merger) readChunk() (chunk []*records.Record) {
	requestBytes, chunkBytes := 0, 0
	for requestBytes < maxRequestBytes && chunkBytes < maxChunkBytes {
		r, err := m.Next()
		if err != nil {
			m.err = err
			break
		}
		chunk = append(chunk, r)
		requestBytes += 2*len(r.Key) + keyOverhead + len(r.Siblings)*siblingOverhead
		chunkBytes += r.Size()
	}
	return chunk
}

// selectRecords asks the cluster how each key compares with the backup's version, and selects the records
// to store.
//
// If the cluster's state stays although it may be older than the backup's, the key is noted for Finish to report.
// MayPrecedeLoss marks such a delete or expiration time. IsWrittenSince marks another value that was written since
// the loss, which may have come from the merge of an older backup.
func (m *Merger) selectRecords(ctx context.Context, chunk []*records.Record) error {
	var req api.CompareRequest
	for _, r := range chunk {
		req.Keys = append(req.Keys, api.NewBackupKey(r.Key, slices.Concat([]kv.Item{r.Item}, r.Siblings)...))
	}
	resp, err := m.compareKeys(ctx, req)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, r := range chunk {
		switch result := m.applyFlush(resp.Results[i]); {
		// An expired record would delete the key, which needs proof that the record is newer.
		case result.State == api.KeyCurrent, result.State == api.KeyDifferent && hasExpired(r, resp.Now):
			m.Skipped++
			if result.MayPrecedeLoss {
				m.expiring.Add(r.Key, maxExampleKeys)
			}
			if result.IsWrittenSince && m.followsOlder {
				m.written.Add(r.Key, maxExampleKeys)
			}
		case result.State == api.KeyDeleted:
			m.Deleted++
			if result.MayPrecedeLoss && !hasExpired(r, resp.Now) {
				m.absent.Add(r.Key, maxExampleKeys)
			}
		case result.State == api.KeyMissing, result.State == api.KeyOutdated, m.PreferBackup:
			// Unless the CAS unique is 0, the loader replaces only the version that was compared.
			r.ReplacesCAS, r.ReadExpiry, r.HasReadExpiry = result.CAS, result.Expiry, true
			m.selected = append(m.selected, r)
		default:
			m.Skipped++
			m.undecided.Add(r.Key, maxExampleKeys)
		}
	}
	return nil
}

// compareKeys returns one result for each key of the request.
func (m *Merger) compareKeys(ctx context.Context, req api.CompareRequest) (api.CompareResponse, error) {
	resp, _, err := adminclient.CompareKeys.Post(ctx, m.Target.admin, req)
	switch {
	case err != nil:
		return resp, fmt.Errorf("compare the backup with the cluster, which needs the operate permission: %w", err)
	case !resp.ReportsRemovals: // COMPAT(0.9.0)
		return resp, fmt.Errorf("the node at %s runs 0.9.0, so the merge could restore deleted keys: "+
			"upgrade that node, or name an upgraded one with --http", m.Target.admin.Address)
	case len(resp.Results) != len(req.Keys):
		return resp, fmt.Errorf("got %d results for %d keys", len(resp.Results), len(req.Keys))
	}
	return resp, nil
}

// applyFlush corrects the comparison of a key whose last flush has removed the backup's value, or may have. The
// cluster alone cannot tell that, because the sweeper removes flushed records.
//
// The backup was read between two epochs, for example 10 and 12. A flush in epoch 13 has certainly removed its value.
// A flush in epoch 11 or 12 may have come before or after that value, so a missing key stays deleted and is reported.
func (m *Merger) applyFlush(c api.KeyComparison) api.KeyComparison {
	isAfterBackup := m.Epochs.Last != 0 && c.FlushEpoch > m.Epochs.Last
	switch {
	case isAfterBackup && (c.State == api.KeyMissing || c.State == api.KeyDeleted):
		return api.KeyComparison{State: api.KeyDeleted}
	case isAfterBackup: // The cluster's value follows the flush
		return api.KeyComparison{State: api.KeyCurrent}
	case c.FlushEpoch > m.Epochs.First && c.State == api.KeyMissing:
		return api.KeyComparison{State: api.KeyDeleted, MayPrecedeLoss: true}
	}
	return c
}

// hasExpired reports whether all values of a record have expired.
func hasExpired(r *records.Record, now int64) bool {
	isLive := func(it kv.Item) bool { return it.Expiry == 0 || it.Expiry > now }
	return !isLive(r.Item) && !slices.ContainsFunc(r.Siblings, isLive)
}

// RecordDeleted is loader.Config.OnDeleted. It receives a selected key that the cluster has refused to store, because
// the key seems to have been deleted since the loss. That is not certain, so Finish reports the key. A repair or
// migration since the comparison looks like a client's delete. So does an expiration in a record that has changed since
// the loss.
func (m *Merger) RecordDeleted(key []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Deleted++
	m.absent.Add(key, maxExampleKeys)
}

// Finish must be called after all selected records are stored. It fails if keys need a decision.
// It records the merge in the cluster if it has covered all keys and --overwrite would store no more.
func (m *Merger) Finish(ctx context.Context, coversAllKeys bool) (err error) {
	switch {
	case m.undecided.Count > 0:
		err = fmt.Errorf(
			"kept the cluster's value or TTL for %d of the keys, although the backup's may be newer; for example: %q\n"+
				"if the backup was taken after the survivors' last write, repeat the command with --overwrite; otherwise run '%s --yes'",
			m.undecided.Count, m.undecided.Examples, api.AcknowledgeCommand)
	case coversAllKeys:
		_, _, err = adminclient.RecordBackupMerged.Post(ctx, m.Target.admin, api.MergeProgress{})
	}
	if m.expiring.Count > 0 {
		err = errors.Join(err, fmt.Errorf(
			"kept an earlier expiration time or none for %d of the keys, which a client or a repair has changed since the recovery; for example: %q\n"+
				"to restore a key, run 'unkai restore BACKUP --key KEY --overwrite'; to keep them, run '%s'",
			m.expiring.Count, m.expiring.Examples, api.AcknowledgeCommand))
	}
	if m.written.Count > 0 {
		err = errors.Join(err, fmt.Errorf(
			"kept the value of %d of the keys, which a client or the merge of an older backup has written since the recovery; for example: %q\n"+
				"to replace them, run 'unkai restore BACKUP --overwrite' with --key or --prefix; to keep them, run '%s'",
			m.written.Count, m.written.Examples, api.AcknowledgeCommand))
	}
	if m.absent.Count == 0 {
		return err
	}
	return errors.Join(err, fmt.Errorf("left %d of the keys deleted or expired, although the backup's value may be newer; for example: %q\n"+
		"to restore them, run 'unkai restore BACKUP --lost-buckets --suspect-buckets', which also undoes clients' deletes and accepts --prefix; "+
		"to leave them deleted, run '%s'", m.absent.Count, m.absent.Examples, api.AcknowledgeCommand))
}
