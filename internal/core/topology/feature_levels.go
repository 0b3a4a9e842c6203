package topology

// A feature level identifies the formats and messages that a release can read. A release uses its new formats only
// after the cluster reaches their level. In an upgrade, all nodes must first run the release, and an operator then
// raises the level. Until then, any node can be rolled back. A new cluster starts at a level that its first nodes
// support.
//
// Code compares Features.FeatureLevel with the name of the feature that it needs, never with a number.
// Levels are stored and sent, so a released feature never changes its level. The format number of a
// data directory equals the level. docs/reference/FORMATS.md describes the formats.

// A node serves at the level of the previous release and at its own. A stored topology can have any earlier level,
// and its next change raises that to MinFeatureLevel (Topology.cloneNext).
const (
	FirstFeatureLevel = 1
	MinFeatureLevel   = 10
	MaxFeatureLevel   = 11
)

// LineageLevel is of release 0.10.0. From it on, always-writable records describe edits, invalidations and restored
// totals (package causal).
//
// COMPAT(0.9.0): Each use has a branch for the previous level.
const LineageLevel = 11

// HeldNamesLevel is of release 0.10.0. From it on, a hold names its keys, so that listings of other keys skip it.
//
// COMPAT(0.9.0): Its nodes reject such a message.
const HeldNamesLevel = 11

// SharedAcceptsLevel is of release 0.10.0. From it on, the accepts of a batch share one message for each replica.
//
// COMPAT(0.9.0): Below it, each accept has its own message.
const SharedAcceptsLevel = 11

// StaleCopyLevel is of release 0.9.0. From it on, a write can store a stale value (kv.Op.Stale).
//
// COMPAT(0.9.0): A server of that release can still be at the level before.
const StaleCopyLevel = 10

// StoreFormatsLevel is the first level whose releases read what the disk store writes on its own: blob files, extended
// records and pages of the due index. A recovery opens the store before an old level has risen, so it raises the
// directory's format to this one.
const StoreFormatsLevel = 8

// Every survivor of a recovery computes the same topology, also if an earlier release has begun that recovery.
// Topology.Recover therefore still depends on these levels of stored topologies.
const (
	// RecoveryLevel adds the recovery ID. A recovery raises the cluster to it.
	RecoveryLevel = 5
	// backupMergeLevel adds DataLoss.Epoch and Recovery.CASIsReversible.
	backupMergeLevel = 7
)

// OldestPeerProtocol returns the oldest version of the peer protocol that a member may use at a level.
func OldestPeerProtocol(level int) uint8 {
	const protocolOfMinLevel = 13
	return uint8(protocolOfMinLevel + max(level-MinFeatureLevel, 0))
}
