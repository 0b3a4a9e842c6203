// Package rediscmd declares every Redis command, and defines the effect of a command on its keys as a
// pure function.
//
// Groups is the table of commands. Command.Run is the definition of an effect. Where one kv.Op has
// the same effect, Command.ToOp and Command.Reply offer a cheaper way to the same reply.
//
// The table (table.go) gives a command up to three functions. A run function is its Command.Run, whose args start
// with the command's name, and then its key if it has one. A ToOp function translates a simple request into one
// kv.Op, and a reply function converts that operation's result.
//
// A run function changes an in-memory [Key], and reads its other inputs from an [Env]. Lists, sets, sorted sets and
// hashes share [collection], which addresses members by position ([span], [direction]). Package rediskey encodes
// them. A command's [Class] says what it acts on. Commands that are not pure functions call the connection's
// [Session].
package rediscmd

import (
	"bytes"
	"slices"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// Class determines what a command acts on, and whether scripts and transactions can use it.
type Class uint8

// The classes of command. The first two have Command.Run, and the others have Command.Handle.
const (
	Keyed     Class = iota // Acts on the key in its first argument
	Stateless              // Needs no key and no connection
	Script                 // Runs a script; MULTI queues it
	Queued                 // Acts on the connection; MULTI queues it
	Immediate              // Acts on the connection, also between MULTI and EXEC
	Exclusive              // Acts on the connection or the server; MULTI rejects it
)

// Keys describes the keys that follow the first one. The zero value means that there are none.
type Keys struct {
	Step int // The distance between two keys
	Last int // The position of the last key, or -1 for the end of the request
}

// Command is a row of the table of commands. Its methods take a whole request with a valid number of
// arguments, starting with the command's name.
type Command struct {
	Name string
	// Arity is the length of a request. A negative number is a minimum, as in Redis.
	Arity int
	Keys  Keys
	// Permission applies to the command's keys. A request with one key for which ToOp succeeds needs only the
	// permission of that operation.
	Permission access.Permission
	Class      Class
	// Subcommands, if set, lists the valid first arguments.
	Subcommands []string
	// BeforeLogin passes the requests of unauthenticated clients to Handle.
	BeforeLogin bool
	// IsAtomic marks a command whose callers expect its keys to change together.
	IsAtomic bool

	// Run applies the command to k. All keys of the request must be equal. A command that returns an
	// error changes nothing. The reply and k's new value may alias the request and the old value.
	Run RunFunc
	// Merge combines the replies to the requests from Split, none of which may be an error.
	// It is nil if the command cannot be split.
	Merge func(replies []resp.Value) resp.Value
	// Handle serves a request that Run and Merge cannot, and adds one reply to the session.
	Handle func(s Session, args [][]byte)

	ignoresValue bool // A read that needs only the item's metadata
	toOp         opFunc
	// runOnKeys implements RunOnKeys for a command that Split and Merge cannot.
	runOnKeys func(keys []*Key, args [][]byte) resp.Value
	reply     func(res *kv.Result, args [][]byte) resp.Value
}

// RunFunc is the type of Command.Run.
type RunFunc func(k *Key, args [][]byte) resp.Value

type opFunc func(op *kv.Op, args [][]byte, now func() Time) bool

var byName = func() map[string]*Command {
	commands := map[string]*Command{}
	for c := range All {
		commands[c.Name] = c
	}
	return commands
}()

// All iterates over the commands.
func All(yield func(*Command) bool) {
	for _, group := range Groups {
		for _, c := range group.Commands {
			if !yield(c) {
				return
			}
		}
	}
}

// Lookup returns the command with a name in any case, or nil.
func Lookup(name []byte) *Command {
	return byName[string(appendKeyword(make([]byte, 0, maxKeywordLen), name))]
}

// Writes reports whether the command can change a key.
func (c *Command) Writes() bool { return c.Permission&access.Write != 0 }

// AcceptsLen reports whether a request of n words is valid.
func (c *Command) AcceptsLen(n int) bool {
	if c.Keys.Step == 2 && n%2 == 0 { // The last key lacks its value
		return false
	}
	if c.Arity < 0 {
		return n >= -c.Arity
	}
	return n == c.Arity
}

// AcceptsSubcommand reports whether name is valid as the first argument.
func (c *Command) AcceptsSubcommand(name []byte) bool {
	return c.Subcommands == nil || slices.Contains(c.Subcommands, Keyword(name))
}

// HasSeveralKeys reports whether a request has different keys.
func (c *Command) HasSeveralKeys(args [][]byte) bool {
	if c.Keys.Last > 0 {
		args = args[:c.Keys.Last+1]
	}
	for i := 1 + c.Keys.Step; c.Keys.Step > 0 && i < len(args); i += c.Keys.Step {
		if !bytes.Equal(args[i], args[1]) {
			return true
		}
	}
	return false
}

// Split returns one request for each key of a request.
func (c *Command) Split(args [][]byte) [][][]byte {
	n := len(args) / c.Keys.Step
	requests := make([][][]byte, 0, n)
	words := make([][]byte, 0, n+len(args)) // The requests share one allocation
	for part := range slices.Chunk(args[1:], c.Keys.Step) {
		start := len(words)
		words = append(words, args[0])
		words = append(words, part...)
		requests = append(requests, slices.Clip(words[start:]))
	}
	return requests
}

// ToOp fills in a zero Op, except for its key, so that it has the request's effect. It returns false
// if no operation has. The caller checks the length of op.Value.
// The zero Op is a Get, which serves any read: Reply computes the command's reply from the item.
func (c *Command) ToOp(op *kv.Op, args [][]byte, now func() Time) bool {
	if c.Writes() {
		return c.toOp != nil && c.toOp(op, args, now)
	}
	if c.ignoresValue {
		*op = NewMetadataRead(nil)
	}
	return true
}

// ParsesValue reports whether the command is a read whose Run needs the key's value, as those of collections do.
func (c *Command) ParsesValue() bool { return c.reply == nil && !c.ignoresValue && !c.Writes() }

// NewMetadataRead returns a read for which no replica loads the value.
func NewMetadataRead(key []byte) kv.Op {
	return kv.Op{Key: key, NoValue: true, NoSize: true, NoBump: true}
}

// ReplyOptions are the optional inputs of Command.Reply.
type ReplyOptions struct {
	Memory Memory
	// Decoded is the item's value, if the caller has it in a cache. The result may then omit the value. Only a command
	// for which ParsesValue holds can use it.
	Decoded *rediskey.Collection
	// Listing receives the elements of a long reply, which then has none of its own.
	Listing *Listing
}

// Reply returns the reply to a request whose operation from ToOp has completed without an error.
func (c *Command) Reply(res *kv.Result, args [][]byte, env func() Env, options ReplyOptions) resp.Value {
	switch {
	case res.Status == kv.TooLarge:
		return TooLarge
	case c.reply != nil:
		return c.reply(res, args)
	}
	k := Key{Env: env(), decoded: options.Decoded, listing: options.Listing}
	k.Memory = options.Memory
	if res.Status == kv.OK {
		k.Load(&res.Item)
	}
	if k.decoded != nil {
		k.Value = k.decoded.Value()
	}
	return c.Run(&k, args)
}

func mergeOK([]resp.Value) resp.Value { return resp.OK }

func mergeCounts(replies []resp.Value) resp.Value {
	var sum int64
	for _, reply := range replies {
		sum += reply.Int
	}
	return resp.Int(sum)
}

func mergeArrays(replies []resp.Value) resp.Value {
	elems := make([]resp.Value, 0, len(replies))
	for _, reply := range replies {
		elems = append(elems, reply.Elems...)
	}
	return resp.Array(elems...)
}
