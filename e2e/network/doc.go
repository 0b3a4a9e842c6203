// Package network tests clusters whose nodes run in separate network namespaces: partitions,
// always-writable keys and their hints, faults of a single host, and distant zones. All its tests need
// Linux and root.
package network
