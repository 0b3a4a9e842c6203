// Package upgrade tests this version together with earlier releases: upgrades, rollbacks, mixed clusters,
// and the data directories and backups of either version. Tests of a disaster during an upgrade are in
// package recovery.
//
// The gate builds only the previous release. For the others it uses testdata/releases, which has the data directories
// and backups of a small cluster of each. This command writes the archive of a release with that release's binary:
//
//	UNKAI_FULL=1 go test ./e2e/upgrade -run TestDataOfEveryRelease/COMMIT -update
//
// COMMIT is the first seven digits. Omit it after a change to the cluster's keys, so that all archives are replaced.
package upgrade
