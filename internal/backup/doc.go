// Package backup stores a cluster's keys and settings in a directory or a stream. It updates a
// directory incrementally, and checks every file against the backup's manifest.
//
// A backup is divided into parts, each of which holds the keys of one range of hashes. A part is a sequence of
// checksummed frames (Writer, Reader). Source fetches parts from the nodes, Updater writes them to a Directory, and
// Iterator reads the keys of a directory or a stream. A Series keeps snapshots of a Directory. Package
// core/disaster defines suspect and lost buckets.
//
// # Terms
//
//   - An update is one pass of an Updater over all parts. Updates are numbered from 1.
//   - A full part is a file with all keys of a part. A change file holds what a later update found changed.
//   - The manifest lists the files of a directory. The mirror is its second copy, so that one corrupt file loses
//     nothing.
//   - Formats 1 and 2 are those of release 0.2.0. They have no file IDs and no list of files. Format 3 is
//     from 0.3.0, format 4 from 0.5.0, and format 5 from 0.9.0.
//   - [Series] defines snapshots and whole backups, pins.go pinned snapshots, and loss.go a [Loss]. stream.go defines
//     a stream.
//   - A node serves a [Request] with a sequence of [Range] values and their keys (format.go). [gapFilter] defines a
//     Gap's witnesses. An Iterator reports each unusable file as a [Problem].
//
// # Updating a directory
//
//  1. Record a new update number in the manifest.
//  2. Read each part's files in hash order (partScanner), and send a [Fingerprint] of each key to a node. Store the
//     hashes that differ as a change file (changeWriter). If the files cannot be read that way, or the part has
//     Gaps, download the full part instead (rewrite.go).
//  3. Merge a part's files if a change replaces a stored key, or if the change files are too many or too large.
//  4. Read the settings again, so that they are as fresh as the keys.
//  5. Pin the earlier backup if too many of its keys have vanished (pins.go).
//  6. Commit: replace the manifest's files with the staged ones of steps 2 and 3, all at once (commit.go). Unless a
//     part has Gaps, mark the manifest complete and delete the files that it does not list.
//
// # Invariants
//
//   - An update compares the cluster only with what it has just read from the files. A directory stores nothing about
//     the cluster that a later update trusts.
//   - After an update, no listed file has a key that another file replaces. A deleted or replaced value is therefore
//     gone from the directory, unless a Gap keeps it.
//   - A file gets its name only after an fsync, and is never modified.
//   - A file is durable before the manifest lists it. It is deleted only after both copies of the
//     manifest have stopped listing it. A crash therefore leaves the whole backup in its old or its new state.
//   - Keys that the cluster cannot supply are recorded as a [Gap]. An update keeps the earlier keys of a Gap. Only
//     full parts have Gaps, and no change file builds on one.
//   - Iterator returns io.EOF only for an intact backup. After a corrupt change file it skips the
//     part's older files unless AllowStale is set, because they may hold deleted keys.
//
// # Concurrency
//
// An flock on the directory's lock file excludes other writers. Another lock keeps them from deleting the
// files that a restore reads (readers.go).
//
// An update runs Workers + maxSyncing
// goroutines, each of which handles one part at a time. A semaphore lets only Workers of them write a
// file at once, while the others may wait for fsync. The calling goroutine saves the manifest every
// checkpointInterval. Updater.manifestMu guards the manifest during that time. Source.mu guards the record
// of failed nodes. The two are never held together.
//
// Source.WriteParts starts one goroutine per part in flight, and the calling goroutine writes their
// output in order.
package backup
