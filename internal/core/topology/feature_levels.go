package topology

// This file lists every feature level. A feature level identifies the formats and messages that a
// release can read. A release uses its new formats only after the cluster reaches their level. In an upgrade, all
// nodes must first run the release, and an operator then raises the level. Until then, any node can be rolled
// back. A new cluster starts at a level that its first nodes support.
//
// Code compares Features.FeatureLevel with the name of the feature that it needs, never with a number.
// Levels are stored and sent, so a released feature never changes its level. The format number of a
// data directory equals the level. docs/reference/FORMATS.md describes the formats.

// The range of levels that this release supports. Level 1 is release 0.1.0.
const (
	MinFeatureLevel = 1
	MaxFeatureLevel = 10
)

// Level 2, release 0.2.0.
const (
	BootstrapLevel = 2 // Nodes create a cluster together (--expect)
	IndexLevel     = 2 // Secondary indexes
	NamespaceLevel = 2 // Namespaces, and so always-writable keys
	PatchLevel     = 2 // Topology deltas that patch the head
	ReplicasLevel  = 2 // Changes of the replication factor, and so replica sets larger than N
	UserLevel      = 2 // Users and authentication
)

// Level 3, release 0.2.0 from commit 2b6d454.
const (
	GossipLevel = 3 // Large clusters use gossip instead of heartbeats between all nodes
	TermsLevel  = 3 // Values are stored with client-supplied index terms
)

// Level 4, release 0.3.0.
const (
	BlobFileLevel  = 4 // The disk store keeps large records in blob files
	PurgeLevel     = 4 // One request purges tombstones on all replicas
	ReadQuotaLevel = 4 // Byte quotas for reads, and many replica reads in one message
	SettingsLevel  = 4 // NamespaceSettings, Namespace.ClusterQuorum and RouteFenceEpoch
	StampLevel     = 4 // Attempt IDs and write times in always-writable records
)

// Level 5, release 0.4.0.
const (
	// RecoveryLevel adds the recovery ID to the topology and the peer handshake. A recovery raises the
	// cluster to this level, because nodes without it would drop the ID.
	RecoveryLevel = 5
)

// Level 6, release 0.4.0.
const (
	ExpiryComparisonLevel = 6 // A compare-and-swap also compares the expiration time
	ExtendedRecordLevel   = 6 // The disk store writes extended records
	OmittedValueLevel     = 6 // A round omits a value that the replicas already store
	PrefixFlushLevel      = 6 // Flushes of a key prefix
)

// Level 7, release 0.5.0.
const (
	BackupCASLevel     = 7 // Backups contain CAS uniques, which 0.4.0 could not restore after a rollback
	BackupMergeLevel   = 7 // DataLoss.Epoch and Recovery.CASIsReversible
	BallotRangeLevel   = 7 // A replica accepts its last proposer's ballots below the piggybacked promise
	CollectionsLevel   = 7 // Redis lists, sets and sorted sets, which 0.4.0 would treat as strings
	LateWritesLevel    = 7 // A flush spares the later writes of nodes that missed it
	SparseListingLevel = 7 // Queries without conditions, which list the keys of many buckets at once
)

// Level 8, release 0.6.0.
const (
	DuePageLevel         = 8 // Pages in the disk store's index of expiration times
	FlushBoundsLevel     = 8 // Confirmed flushes (FlushTable.WriteBounds)
	LaterRecordLevel     = 8 // The response "later record" to a purge check, which 0.5.0 reads as a confirmation
	ProgramLevel         = 8 // Operations that run Redis commands, and byte quotas for operations that write
	RemovalLevel         = 8 // Removed counters in always-writable records
	VolatilePromiseLevel = 8 // Replicas keep promises in memory, and accept offers
)

// Level 9, release 0.7.0.
const (
	BackupPermissionLevel = 9 // The permission access.Backup
	CounterStartLevel     = 9 // Always-writable counters that start with a number other than 0
	HashTagLevel          = 9 // Namespaces that store the keys of a hash tag in one record
)

// Level 10, release 0.9.0.
const (
	UnreadableTermLevel = 10 // Indexes list the values that they cannot read, and queries report them
	FlushPartsLevel     = 10 // A flush spares some of the keys with its prefix (FlushScope.Parts)
	StaleCopyLevel      = 10 // Backups record stale values, and a write can store one (unkai.Op.Stale)
)

// UntrustedNetworkLevel is of release 0.9.0. From it on, clients, nodes and gateways on other hosts need credentials.
const UntrustedNetworkLevel = 10

// LevelInfo describes one feature level.
type LevelInfo struct {
	// Release is the first release that supports the level.
	Release string
	// PeerProtocol is the oldest version of the peer protocol that a member may use at the level.
	PeerProtocol uint8
}

var levelInfos = [MaxFeatureLevel + 1]LevelInfo{
	1:  {Release: "0.1.0", PeerProtocol: 2},
	2:  {Release: "0.2.0", PeerProtocol: 3},
	3:  {Release: "0.2.0", PeerProtocol: 6},
	4:  {Release: "0.3.0", PeerProtocol: 7},
	5:  {Release: "0.4.0", PeerProtocol: 8},
	6:  {Release: "0.4.0", PeerProtocol: 9},
	7:  {Release: "0.5.0", PeerProtocol: 10},
	8:  {Release: "0.6.0", PeerProtocol: 11},
	9:  {Release: "0.7.0", PeerProtocol: 12},
	10: {Release: "0.9.0", PeerProtocol: 13},
}

// DescribeLevel returns the description of a feature level. It returns the zero value for a level that
// this release does not know.
func DescribeLevel(level int) LevelInfo {
	if level < MinFeatureLevel || level > MaxFeatureLevel {
		return LevelInfo{}
	}
	return levelInfos[level]
}
