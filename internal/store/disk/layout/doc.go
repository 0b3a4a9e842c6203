// Package layout defines how a disk store is laid out: its Pebble keys, its metadata, the files in its directory and
// the synced file. The engine (package disk) writes this layout, and package salvage reads what is left of it.
// The comment of package disk defines the terms.
package layout
