// Package pebblefmt parses the files of Pebble 2.1. Pebble exports only some of its parsers, and they
// either stop at the first corruption or take it for the end of the file. This package never writes
// a file, and starts no goroutines.
//
// Package disk uses it to check a store before Pebble opens it, and to read what is left of a damaged one.
//
// # Terms
//
//   - A log is a write-ahead log (WAL) or the manifest. Both are sequences of records (log.go).
//   - The manifest lists the SSTables and blob files. Each of its records is a version edit, which adds
//     or deletes files (manifest.go).
//   - A marker is an empty file whose name holds a value, such as the current manifest (files.go).
//   - An SSTable holds sorted keys in blocks (table.go, block.go).
//   - A blob file holds large values. An SSTable refers to one with a blob handle (blob.go).
//   - A version is one write of a key. Its sequence number orders it among the others (scanner.go).
//   - A [Scanner] merges the versions of all files. [tableReader] defines holes, which it reports as a [Loss].
package pebblefmt
