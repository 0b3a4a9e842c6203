package redis

import (
	"math/rand/v2"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"

	"unkai"
)

// procedureRunner applies procedures to items, in a coordinator's round or in a queue.
type procedureRunner struct {
	front    *frontend.Server
	shared   frontend.Config
	topology func() *topology.View
	scripts  scriptRunner
}

func newProcedureRunner(front *frontend.Server, scripts Scripts, top func() *topology.View) *procedureRunner {
	return &procedureRunner{
		front:    front,
		shared:   front.Config(),
		topology: top,
		scripts:  scriptRunner{scripts: scripts, running: make(chan struct{}, maxRunningScripts), clock: new(microClock)},
	}
}

func (r *procedureRunner) newEnv() rediscmd.Env {
	top := r.topology()
	return rediscmd.Env{
		Now:               r.shared.Now(),
		MaxValueLen:       r.shared.MaxValueLen,
		Seed:              rand.Uint64(),
		AllowsCollections: top.FeatureLevel() >= topology.CollectionsLevel,
		AwaitsBackup:      top.DataLoss.Epoch != 0,
	}
}

// loadedKey is the state on which the procedures of one key run.
type loadedKey struct {
	rediscmd.Key
	loaded        version // Before the first procedure
	explicitTerms []byte  // The index terms that a client stored with the loaded value
}

// loadKey returns the state for a raw item, which is the zero Item if the key is absent.
func (r *procedureRunner) loadKey(item *unkai.Item) *loadedKey {
	k := &loadedKey{Key: rediscmd.Key{Env: r.newEnv()}}
	if item.Exists() {
		k.Load(item)
		k.loaded = version{cas: item.CAS, expiry: item.Expiry}
		k.explicitTerms, k.Value = terms.SplitRawValue(k.Value)
	}
	return k
}

// newWrite returns the operation that stores the changes if the key still has the loaded version.
func (k *loadedKey) newWrite(key []byte) (op unkai.Op) {
	existed := k.loaded != version{}
	op = unkai.Op{Kind: unkai.Set, Key: key, Value: k.Value, Flags: k.Flags, Expiry: k.Expiry}
	switch {
	case !existed && k.Exists:
		op.Kind = unkai.Add
	case !existed && k.AwaitsBackup:
		op = unkai.Op{Kind: unkai.Delete, Key: key, Compare: true} // Leaves a tombstone if the key is still absent
	case !existed: // The procedures created the key and deleted it, so it must still be absent
		op = rediscmd.NewMetadataRead(key)
	case !k.Exists:
		op.Kind = unkai.Delete
	case len(k.explicitTerms) > 0 && !k.Replaced:
		op.Value, op.Kept = append(terms.AppendExplicit(nil, k.explicitTerms), k.Value...), true
	}
	if existed {
		op.Compare, op.CAS = true, k.loaded.cas
		op.CompareExpiry, op.ReadExpiry = true, k.loaded.expiry
		if k.AwaitsBackup && k.Exists && !k.Updated {
			op.NewCAS = k.loaded.cas // As with a touch, a merge must not treat the value as new
		}
	}
	return op
}
