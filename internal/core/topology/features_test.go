package topology

import "testing"

func TestEachFeatureStartsAtItsLevel(t *testing.T) {
	var top Topology
	for name, feature := range map[string]struct {
		isSupported func() bool
		level       int
	}{
		"explicit terms":      {top.SupportsExplicitTerms, TermsLevel},
		"version stamps":      {top.SupportsVersionStamps, StampLevel},
		"removals":            {top.SupportsRemovals, RemovalLevel},
		"counter starts":      {top.SupportsCounterStarts, CounterStartLevel},
		"read quotas":         {top.SupportsReadQuotas, ReadQuotaLevel},
		"expiry comparison":   {top.SupportsExpiryComparison, ExpiryComparisonLevel},
		"omitted values":      {top.SupportsOmittedValues, OmittedValueLevel},
		"ballot ranges":       {top.SupportsBallotRanges, BallotRangeLevel},
		"programs":            {top.SupportsPrograms, ProgramLevel},
		"deferred writes":     {top.SupportsDeferredWrites, ProgramLevel},
		"volatile promises":   {top.SupportsVolatilePromises, VolatilePromiseLevel},
		"flush confirmations": {top.RecordsFlushConfirmations, FlushBoundsLevel},
	} {
		for level, want := range map[int]bool{feature.level - 1: false, feature.level: true} {
			if top.RaisedLevel = level; feature.isSupported() != want {
				t.Errorf("%s at level %d: want %t", name, level, want)
			}
		}
	}
	if (*Topology)(nil).SupportsExplicitTerms() {
		t.Error("a process without a topology supports explicit terms")
	}
}

func TestOnlySupportedLevelsAreDescribed(t *testing.T) {
	for level := -1; level <= MaxFeatureLevel+1; level++ {
		isSupported := MinFeatureLevel <= level && level <= MaxFeatureLevel
		if info := DescribeLevel(level); (info != LevelInfo{}) != isSupported {
			t.Errorf("level %d: %+v", level, info)
		}
	}
}
