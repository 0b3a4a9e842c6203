// Package salvage detects and repairs damage in a disk store. The comment of package disk defines the terms.
//
//   - [Inspect] checks a closed store before Pebble can change its files. [DropTail] removes the torn tails that it
//     finds.
//   - [Reader] reads whatever is left of a closed store.
//   - [Run] makes a damaged store usable with its readable records.
//   - [SetAside] and [Discard] remove a store, so that its node can copy the data from other replicas.
//   - [Evacuator] moves the values of an open store out of a corrupt blob file.
//
// The engine imports this package. It supplies the steps that write records, through [Engine] and [Evacuator].
package salvage
