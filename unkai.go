// Package unkai is the root of Unkai, a replicated, durable key-value store that speaks the memcached and Redis
// protocols. Go programs use package unkai/client to connect to a cluster, and unkai/embed to run a node. They need
// this package only to implement a client.Backend.
//
// See docs/internals/ARCHITECTURE.md for a map of the code.
package unkai

import "unkai/internal/core/kv"

// The requests of a client.Backend, and their responses.
type (
	Batch  = kv.Batch
	Op     = kv.Op
	Kind   = kv.Kind
	Result = kv.Result
	Status = kv.Status
	Item   = kv.Item
	List   = kv.List
	Page   = kv.Page
	Listed = kv.Listed
)

// The kinds of Op.
const (
	Get       = kv.Get
	Touch     = kv.Touch
	Set       = kv.Set
	Add       = kv.Add
	Replace   = kv.Replace
	Append    = kv.Append
	Prepend   = kv.Prepend
	Increment = kv.Increment
	Decrement = kv.Decrement
	Delete    = kv.Delete
)

// The statuses of a Result.
const (
	OK        = kv.OK
	Miss      = kv.Miss
	Exists    = kv.Exists
	NotStored = kv.NotStored
	NotNumber = kv.NotNumber
	TooLarge  = kv.TooLarge
	Failed    = kv.Failed
	InDoubt   = kv.InDoubt
)

// ErrQuestion reports that a List is invalid.
var ErrQuestion = kv.ErrQuestion
