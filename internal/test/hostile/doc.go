// Package hostile tests short histories of one key under heavy faults. It runs real coordinators, replicas, replica
// messages, handover, sweepers, repair and migration, in virtual time. The network, the disk's fsync, failure
// detection and the managers are stand-ins. Clients call a node's dispatcher, without a router.
//
// The model checker in internal/core/round covers the protocol's decisions. These tests cover the code that executes
// them, and its interplay with the background work. The simulator in internal/test/sim covers whole nodes, but its
// histories are long and mostly calm.
package hostile
