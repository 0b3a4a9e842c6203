// Package pebblefs wraps the file system that Pebble uses. The wrappers handle what Pebble does not:
// I/O errors, a full disk, stalled reads, unreadable blob files and weak sync policies.
//
// From Pebble down to the operating system, the layers are BlobFS, Guard, OverlapFS and PrivateFS.
//
// # Terms
//
// Package disk defines the reserve and blob file rewrites. Package pebblefmt describes the kinds of files, their blocks
// and the blocks' trailers.
//
//   - A critical file is one whose I/O errors Pebble cannot survive: the store's directory and every
//     file in it except SSTables and blob files.
//   - The store fails after an error on a critical file, among other causes. Guard then discards all changes.
//   - A placeholder stands for a file that was not created because the store has failed.
//   - The ballast is a set of files that only occupy space. A write that finds the disk full deletes one.
//   - An SSTable's warm-up prefetches each chunk of the file at the first read in it ([tableWarmup]).
//   - A spare WAL is an obsolete write-ahead log that Pebble keeps for recycling.
//   - [WALSet] implements the sync policy, and compaction_throttle.go paces flushes and compactions.
//
// The package starts no goroutines. walFile.mu is acquired before WALSet.mu and Ballast.mu.
package pebblefs
