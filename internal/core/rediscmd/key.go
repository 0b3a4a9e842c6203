package rediscmd

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file defines the in-memory copy of a key on which commands run, and the commands that apply to every type. A
// command changes only the Key. Its caller then stores the result if Changes has increased.

// Env holds the inputs of a command other than its request and its key.
type Env struct {
	Now         int64 // Unix milliseconds
	TTLLead     int64 // See [Time]
	Micros      int64 // The result of TIME, in Unix microseconds
	MaxValueLen int
	Seed        uint64 // For the commands that choose random members
	// AwaitsBackup means that the cluster has lost data, which the merge of a backup may restore.
	AwaitsBackup bool
	Memory       Memory // Nil means unlimited
}

// Time is a reading of the cluster time, in milliseconds. Now decides whether a time has passed. A TTL counts from
// Now + TTLLead. TTLLead is 0 unless the system clock of a single node has jumped ahead. That node adopts the jump when
// it restarts, which must not shorten the TTLs that were set since.
type Time struct{ Now, TTLLead int64 }

func (e *Env) time() Time { return Time{e.Now, e.TTLLead} }

// Key is the state on which commands run. Commands never modify the bytes of Value, so a copy of a
// Key is a snapshot.
type Key struct {
	Env

	Exists bool
	Value  []byte
	Flags  uint32
	Expiry int64 // Unix milliseconds; 0 means never

	// Changes counts the writes, including those that stored the same value again.
	Changes int
	// Updated means that a write has stored a value, and not just an expiration time.
	Updated bool
	// Replaced means that the loaded item was deleted or overwritten, and not just modified.
	Replaced bool

	// Only Command.Reply sets these, and only for a read. See ReplyOptions.
	decoded *rediskey.Collection
	listing *Listing
}

// Load sets the key's item.
func (k *Key) Load(it *kv.Item) {
	k.Exists = true
	k.Value = it.Value
	k.Flags = it.Flags
	k.Expiry = it.Expiry
}

func (k *Key) isString() bool { return rediskey.IsString(k.Flags) }

func (k *Key) remove() {
	if k.Exists {
		*k = Key{Env: k.Env, Changes: k.Changes + 1, Replaced: true}
	}
}

// delete is remove for a command that would remove any value. After a loss of data it also changes an
// absent key, which then gets a tombstone. The tombstone keeps the merge of a backup from restoring the key.
func (k *Key) delete() {
	if !k.Exists && k.AwaitsBackup {
		k.Changes++
	}
	k.remove()
}

// update changes the value, keeps the flags and the expiration time, and returns reply or an error.
func (k *Key) update(value []byte, reply resp.Value) resp.Value {
	if len(value) > k.MaxValueLen {
		return TooLarge
	}
	k.Exists, k.Value = true, value
	k.Updated = true
	k.Changes++
	return reply
}

// replace stores a string in place of any item, and returns reply or an error.
func (k *Key) replace(value []byte, expiry int64, reply resp.Value) resp.Value {
	reply = k.update(value, reply)
	if !reply.IsError() {
		k.Flags, k.Replaced = 0, true
		if expiry != k.Expiry {
			k.setExpiry(expiry)
		}
	}
	return reply
}

func (k *Key) setExpiry(expiry int64) {
	if expiry != 0 && expiry <= k.Now {
		k.remove()
		return
	}
	k.Expiry = expiry
	k.Changes++
}

func runDel(k *Key, _ [][]byte) resp.Value {
	existed := k.Exists
	k.delete()
	return resp.Bool(existed)
}

// delToOp translates DEL into a native operation, which runs in place of runDel. replyCount converts its result.
func delToOp(op *kv.Op, _ [][]byte, _ func() Time) bool {
	op.Kind = kv.Delete
	return true
}

func replyCount(res *kv.Result, _ [][]byte) resp.Value { return resp.Bool(res.Status == kv.OK) }

// runExists counts a key as often as the request names it. All keys of the request are equal.
func runExists(k *Key, args [][]byte) resp.Value {
	if !k.Exists {
		return resp.Int(0)
	}
	return resp.Int(int64(len(args) - 1))
}

// replyExists is runExists for the result of a read. Unlike Command.Run, it allocates no Key.
func replyExists(res *kv.Result, args [][]byte) resp.Value {
	return runExists(&Key{Exists: res.Status == kv.OK}, args)
}

func runType(k *Key, _ [][]byte) resp.Value {
	if !k.Exists {
		return resp.Status("none")
	}
	return resp.Status(rediskey.TypeName(k.Flags))
}

// MemoryUsage is MEMORY USAGE without its first word, so that its key is the first argument.
var MemoryUsage = &Command{Name: "memory|usage", Arity: -2, Permission: read, Run: runMemoryUsage}

func runMemoryUsage(k *Key, args [][]byte) resp.Value {
	for option := range slices.Chunk(args[2:], 2) {
		switch samples, ok := ParseInt(option[len(option)-1]); {
		case len(option) < 2, Keyword(option[0]) != "samples", ok && samples < 0:
			return SyntaxError
		case !ok:
			return NotInteger
		}
	}
	if !k.Exists {
		return resp.Null
	}
	return resp.Int(int64(len(args[1]) + len(k.Value)))
}
