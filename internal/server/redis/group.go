package redis

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"

	"unkai/internal/core/access"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
)

// A procedure on a group (package hashtag) may use any key of that group. A script chooses its keys while it
// runs, possibly on another node, so the procedure carries what is needed to resolve and authorize them.

// Errors for a key that a procedure on a group may not use.
var (
	errOtherRecord = errors.New("the key is no longer in the group of its hash tag; try again")
	errKeyDenied   = frontend.ClientError("this user may not use one of the script's keys")
)

// keyContext is the part of a connection's state that turns a key's name into a member of a group.
type keyContext struct {
	// gatewayPrefix precedes every stored key.
	gatewayPrefix string
	// allowed are the prefixes of the stored keys that the client may use. Empty means all keys. The port has
	// already checked that the client may read or write at all.
	allowed [][]byte
}

// resolve returns the member's key for a key of a database. EncodeUnder counts gatewayPrefix toward the key's length,
// but does not prepend it.
func (kc *keyContext) resolve(db int, name []byte) ([]byte, error) {
	key, err := rediskey.EncodeUnder(kc.gatewayPrefix, db, name)
	if err != nil {
		return nil, err
	}
	grant := access.Grant{Permissions: access.Read, Prefixes: kc.allowed}
	if !grant.AllowsKey(access.Read, key) {
		return nil, errKeyDenied
	}
	return withPrefix(kc.gatewayPrefix, key), nil
}

// loadedGroup is the state on which the procedures of one group run.
type loadedGroup struct {
	name   []byte
	top    *topology.View
	env    rediscmd.Env
	stored hashtag.Group // As loaded; procedures change only used
	// used has the keys that procedures have read or written, including absent ones. They override stored.
	used map[string]*usedKey
	groupTotals
}

// groupTotals sums up the keys of a group as the latest command has left them.
type groupTotals struct {
	size    int // Of the record's value
	changes int
}

// usedKey is one key of a loadedGroup.
type usedKey struct {
	loadedKey
	key     []byte
	counted groupTotals // The key's share of the group's totals
}

func (k *usedKey) measure() groupTotals {
	totals := groupTotals{changes: k.Changes}
	if k.Exists {
		totals.size = hashtag.MemberSize(k.key, len(k.rawValue()))
	}
	return totals
}

// use returns the state of a member's key, which must belong to the group.
func (g *loadedGroup) use(key []byte) (*usedKey, error) {
	if k := g.used[string(key)]; k != nil {
		return k, nil
	}
	if !bytes.Equal(g.top.GroupOf(key), g.name) {
		return nil, errOtherRecord
	}
	k := &usedKey{key: bytes.Clone(key)}
	k.Env = g.env
	k.Seed = rand.Uint64()
	item := g.stored.Get(key)
	k.load(&item)
	k.counted = k.measure()
	g.used[string(key)] = k
	return k, nil
}

// resolveKeys returns the state of each key of a request.
func (g *loadedGroup) resolveKeys(kc *keyContext, db int, names [][]byte) ([]*usedKey, error) {
	keys := make([]*usedKey, len(names))
	for i, name := range names {
		key, err := kc.resolve(db, name)
		if err == nil {
			keys[i], err = g.use(key)
		}
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// run applies a command to the group's keys, and adds to proc.work. After an error, the caller must restore
// a snapshot.
func (g *loadedGroup) run(proc *procedure, c call) (reply resp.Value, err error) {
	keys, err := g.resolveKeys(&proc.keyContext, c.db, c.cmd.KeyNames(c.args))
	if err != nil {
		return reply, err
	}
	for _, k := range keys {
		proc.work += len(k.Value)
	}
	if proc.work > maxProcedureWork {
		return reply, errTooMuchWork
	}
	if len(keys) == 1 {
		reply = c.cmd.Run(&keys[0].Key, c.args)
	} else {
		reply = runOnKeys(c, keys)
	}
	sizeBefore := g.size
	for _, k := range keys {
		totals := k.measure()
		g.size += totals.size - k.counted.size
		g.changes += totals.changes - k.counted.changes
		k.counted = totals
	}
	if !hashtag.Fits(sizeBefore, g.size, g.env.MaxValueLen) {
		return reply, hashtag.ErrTooLarge
	}
	return reply, nil
}

// runOnKeys runs a command with several keys. If the reply is an error, no key has changed.
func runOnKeys(c call, keys []*usedKey) resp.Value {
	states := make([]*rediscmd.Key, len(keys))
	before := make([]rediscmd.Key, len(keys))
	for i, k := range keys {
		states[i] = &k.Key
		before[i] = k.Key
	}
	reply := c.cmd.RunOnKeys(states, c.args)
	if reply.IsError() {
		for i, k := range keys {
			k.Key = before[i]
		}
	}
	return reply
}

// groupSnapshot is a state to which a loadedGroup can return.
// A shallow copy of each key is enough, because commands do not modify the bytes of a value.
type groupSnapshot struct {
	used []usedKey
	groupTotals
}

func (g *loadedGroup) takeSnapshot() groupSnapshot {
	s := groupSnapshot{groupTotals: g.groupTotals, used: make([]usedKey, 0, len(g.used))}
	for _, k := range g.used {
		s.used = append(s.used, *k)
	}
	return s
}

func (g *loadedGroup) restore(s groupSnapshot) {
	g.groupTotals = s.groupTotals
	clear(g.used)
	for _, k := range s.used {
		g.used[string(k.key)] = &k
	}
}

// encode returns the record's new value, or nil if no member is left. Changed members have no CAS unique yet.
func (g *loadedGroup) encode() []byte {
	next := hashtag.Group{LossEpoch: g.stored.LossEpoch}
	next.Members = make([]hashtag.Member, 0, len(g.stored.Members)+len(g.used))
	for _, m := range g.stored.Members {
		if k := g.used[string(m.Key)]; k == nil || k.Changes == 0 {
			next.Members = append(next.Members, m)
		}
	}
	for _, k := range g.used {
		if k.Changes > 0 && k.Exists {
			item := kv.Item{Value: k.rawValue(), Flags: k.Flags, Expiry: k.Expiry}
			next.Members = append(next.Members, hashtag.Member{Key: k.key, Item: item})
		}
	}
	if len(next.Members) == 0 {
		return nil
	}
	slices.SortFunc(next.Members, func(a, b hashtag.Member) int { return bytes.Compare(a.Key, b.Key) })
	return next.Append(nil)
}
