// Package pebblefmt parses the files of Pebble 2.1. Pebble does not export its parsers, and they
// either stop at the first corruption or take it for the end of the file. This package never writes
// a file, and starts no goroutines.
package pebblefmt
