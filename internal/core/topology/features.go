package topology

import "fmt"

// Features reports which formats and messages all nodes understand.
type Features struct {
	// RaisedLevel is the feature level, or 0 if it was never raised. Releases without this field
	// cannot be members once it is set, so they cannot drop it.
	RaisedLevel int `json:"level,omitempty"`
}

// A feature level identifies the formats and messages that a release can read. A release uses its
// new formats only after the cluster reaches its level, which requires that all nodes run it and
// that an operator finishes the upgrade. Until then, any node can be rolled back.
const (
	MinFeatureLevel = 1
	MaxFeatureLevel = 9
)

// The level that introduced each feature.
const (
	indexLevel            = 2
	namespaceLevel        = 2
	patchLevel            = 2 // Deltas that patch the head
	replicasLevel         = 2 // Replica sets larger than N
	userLevel             = 2
	termsLevel            = 3 // Client-supplied index terms
	readQuotaLevel        = 4
	settingsLevel         = 4 // NamespaceSettings and ClusterQuorum
	stampLevel            = 4
	expiryComparisonLevel = 6
	keptValueLevel        = 6
	prefixFlushLevel      = 6
	backupMergeLevel      = 7 // DataLoss.Epoch and Recovery.CASIsReversible
	ballotRangeLevel      = 7
	flushBoundsLevel      = 8
	removalLevel          = 8
	lateWritesLevel       = 7
	programLevel          = 8
	volatilePromiseLevel  = 8
	counterStartLevel     = 9
	backupPermissionLevel = 9
)

// CollectionsLevel is the feature level from which keys may hold Redis lists, sets and sorted sets.
// Earlier releases would treat them as strings.
const CollectionsLevel = 7

// FeatureLevel returns the cluster's feature level.
func (f *Features) FeatureLevel() int { return max(f.RaisedLevel, MinFeatureLevel) }

// RaiseFeatureLevel raises the feature level. The caller must ensure that all nodes support it.
func (t *Topology) RaiseFeatureLevel(level int) (Topology, error) {
	if level <= t.FeatureLevel() {
		return Topology{}, fmt.Errorf("topology: feature level %d is not above %d", level, t.FeatureLevel())
	}
	next := t.cloneNext()
	next.RaisedLevel = level
	return next, nil
}

// SupportsExplicitTerms reports whether values may be stored with client-supplied index terms.
func (t *Topology) SupportsExplicitTerms() bool { return t != nil && t.FeatureLevel() >= termsLevel }

// SupportsVersionStamps reports whether every node can read causal.Version's Attempt and Clock.
func (f *Features) SupportsVersionStamps() bool { return f.FeatureLevel() >= stampLevel }

// SupportsRemovals reports whether every node can read causal.Version's Removal.
func (f *Features) SupportsRemovals() bool { return f.FeatureLevel() >= removalLevel }

// SupportsCounterStarts reports whether every node adds up always-writable counters that have started
// with a number other than 0.
func (f *Features) SupportsCounterStarts() bool { return f.FeatureLevel() >= counterStartLevel }

// SupportsReadQuotas reports whether every node understands unkai.Op.Quota and serves many replica
// reads in one message.
func (f *Features) SupportsReadQuotas() bool { return f.FeatureLevel() >= readQuotaLevel }

// SupportsExpiryComparison reports whether every node understands unkai.Op.CompareExpiry.
func (f *Features) SupportsExpiryComparison() bool { return f.FeatureLevel() >= expiryComparisonLevel }

// SupportsKeptValues reports whether a round may omit a value that the replicas already store.
func (f *Features) SupportsKeptValues() bool { return f.FeatureLevel() >= keptValueLevel }

// SupportsBallotRanges reports whether every replica accepts its last proposer's ballots below the
// piggybacked promise.
func (f *Features) SupportsBallotRanges() bool { return f.FeatureLevel() >= ballotRangeLevel }

// SupportsPrograms reports whether every node accepts operations that run Redis commands.
func (f *Features) SupportsPrograms() bool { return f.FeatureLevel() >= programLevel }

// SupportsDeferredWrites reports whether every node accepts unkai.Op.Quota for an operation that changes
// its item, or precedes a write of its key.
func (f *Features) SupportsDeferredWrites() bool { return f.FeatureLevel() >= programLevel }

// SupportsVolatilePromises reports whether replicas may keep promises in memory. An earlier release would
// not restore their ceiling after a rollback, and would treat an offer as a plain accept.
func (f *Features) SupportsVolatilePromises() bool { return f.FeatureLevel() >= volatilePromiseLevel }
