package round

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// This file defines what a Round or a Read learns from one replica. The driver converts each replica's
// message into a Response, and records it in a Tally (tally.go).

// Version identifies an accepted value. The zero Version means that there is none.
type Version struct {
	Ballot kv.Ballot
	Epoch  kv.Epoch
}

func (v Version) isNewerThan(other Version) bool {
	return register.State{Accepted: v.Ballot, Epoch: v.Epoch}.IsNewerThan(other.Epoch, other.Ballot)
}

// Record describes a replica's value without its bytes.
type Record struct {
	Version
	CAS uint64 // The stored CAS unique; 0 for a tombstone, and if there is no value
}

// Status is what became of a request to one replica.
type Status uint8

// Every status but OK and Unknown means that the request has no effect. A promise in memory counts as durable,
// because a persisted bound covers it (register.VolatilePromises).
const (
	OK           Status = iota // The replica has read its record, or has durably promised or accepted
	Rejected                   // It has promised a higher ballot, or the request's condition is not met
	Fenced                     // It is in another epoch
	Full                       // It has no space
	ValueMissing               // It lacks the value of Request.ValueOf
	Failed                     // It is unreachable, or cannot read or write the record
	Unknown                    // The response is lost, so the request may take effect at any time
)

// Response is one replica's response.
type Response struct {
	Status Status
	// IsAhead, with Fenced, means that the replica is in a later epoch. It will refuse this one from now on.
	IsAhead bool
	// Record is set after a successful read or prepare.
	Record Record
	// Promised is the replica's promise after a read or a rejection. After a successful prepare, it is the
	// promise that the prepare has replaced.
	Promised kv.Ballot
	// MinBallot, after a successful prepare, is the ballot up to which the replica has purged any key of the
	// bucket.
	MinBallot kv.Ballot
}
