// Package disk tests that a node keeps its data through crashes and power loss, and while its store is
// full. It also tests a cluster in which one disk is corrupt, empty or restored from an old copy. Tests in
// which a quorum of nodes loses data are in package recovery.
package disk
