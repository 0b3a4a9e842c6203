// Package upgrade tests this version together with earlier releases: upgrades, rollbacks, mixed clusters,
// and the data directories and backups of either version. Tests of a disaster during an upgrade are in
// package recovery.
package upgrade
