package topology

import "fmt"

// Features reports which formats and messages all nodes understand. feature_levels.go lists the levels.
type Features struct {
	// RaisedLevel is the feature level, or 0 for MinFeatureLevel. Release 0.1.0 lacks this field.
	// It cannot be a member once the field is set, so it cannot drop it.
	RaisedLevel int `json:"level,omitempty"`
}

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
func (t *Topology) SupportsExplicitTerms() bool { return t != nil && t.FeatureLevel() >= TermsLevel }

// SupportsVersionStamps reports whether every node can read causal.Version's Attempt and Clock.
func (f *Features) SupportsVersionStamps() bool { return f.FeatureLevel() >= StampLevel }

// SupportsRemovals reports whether every node can read causal.Version's Removal.
func (f *Features) SupportsRemovals() bool { return f.FeatureLevel() >= RemovalLevel }

// SupportsCounterStarts reports whether every node adds up always-writable counters that have started
// with a number other than 0.
func (f *Features) SupportsCounterStarts() bool { return f.FeatureLevel() >= CounterStartLevel }

// SupportsReadQuotas reports whether every node understands unkai.Op.Quota and serves many replica
// reads in one message.
func (f *Features) SupportsReadQuotas() bool { return f.FeatureLevel() >= ReadQuotaLevel }

// SupportsExpiryComparison reports whether every node understands unkai.Op.CompareExpiry.
func (f *Features) SupportsExpiryComparison() bool { return f.FeatureLevel() >= ExpiryComparisonLevel }

// SupportsOmittedValues reports whether a round may omit a value that the replicas already store.
func (f *Features) SupportsOmittedValues() bool { return f.FeatureLevel() >= OmittedValueLevel }

// SupportsBallotRanges reports whether every replica accepts its last proposer's ballots below the
// piggybacked promise.
func (f *Features) SupportsBallotRanges() bool { return f.FeatureLevel() >= BallotRangeLevel }

// SupportsPrograms reports whether every node accepts operations that run Redis commands.
func (f *Features) SupportsPrograms() bool { return f.FeatureLevel() >= ProgramLevel }

// SupportsDeferredWrites reports whether every node accepts unkai.Op.Quota for an operation that changes
// its item, or precedes a write of its key.
func (f *Features) SupportsDeferredWrites() bool { return f.FeatureLevel() >= ProgramLevel }

// SupportsVolatilePromises reports whether replicas may keep promises in memory. Releases 0.5.0 and earlier would
// not restore their ceiling after a rollback, and would treat an offer as a plain accept.
func (f *Features) SupportsVolatilePromises() bool { return f.FeatureLevel() >= VolatilePromiseLevel }
