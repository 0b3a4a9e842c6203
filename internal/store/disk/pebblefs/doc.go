// Package pebblefs wraps the file system that Pebble uses. The wrappers handle what Pebble does not:
// I/O errors, a full disk, stalled reads, unreadable blob files and weak sync policies.
//
// From Pebble down to the operating system, the layers are BlobFS, Guard, OverlapFS and PrivateFS.
//
// The package starts no goroutines. walFile.mu is acquired before WALSet.mu and Ballast.mu.
package pebblefs
