package topology

// readQuotaLevel is the feature level from which nodes accept reads with a size limit.
const readQuotaLevel = 4

// SupportsReadQuotas reports whether every node understands unkai.Op.Quota and serves many replica
// reads in one message.
func (t *Topology) SupportsReadQuotas() bool { return t.FeatureLevel() >= readQuotaLevel }

const keptValueLevel = 6

// SupportsKeptValues reports whether a round may omit a value that the replicas already store.
func (t *Topology) SupportsKeptValues() bool { return t.FeatureLevel() >= keptValueLevel }

const ballotRangeLevel = 7

// SupportsBallotRanges reports whether every replica accepts its last proposer's ballots below the
// piggybacked promise.
func (t *Topology) SupportsBallotRanges() bool { return t.FeatureLevel() >= ballotRangeLevel }
