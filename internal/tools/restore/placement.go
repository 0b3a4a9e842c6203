package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/backup"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// Placement finds the hash that a key of a backup has in the target now. That differs from the hash in the backup if
// --hash-tags has changed for the key since.
type Placement struct {
	// HasChanged reports that the backup's namespaces place some keys differently from the target's.
	HasChanged bool

	namespaces []backup.Namespace // Of the target, sorted by prefix
	space      *ring.Space        // nil if the target's hash function is unknown, and HasChanged is false
}

// Hash returns the hash of the record in which the target stores a key.
func (p *Placement) Hash(k *kv.Listed) uint64 {
	if p.space == nil {
		return k.Hash
	}
	if ns := findNamespace(p.namespaces, string(k.Key)); ns != nil && ns.HashTags {
		return p.space.Hash(hashtag.GroupName(k.Key, len(ns.Prefix)))
	}
	return p.space.Hash(k.Key)
}

// findNamespace returns the innermost namespace of a key, or nil.
func findNamespace(sorted []backup.Namespace, key string) *backup.Namespace {
	for i := range slices.Backward(sorted) {
		if strings.HasPrefix(key, sorted[i].Prefix) {
			return &sorted[i]
		}
	}
	return nil
}

// newPlacement returns the placement of a backup's keys in the target, which is the backed-up cluster.
func (t *Target) newPlacement(
	ctx context.Context, from *backup.Iterator, namespaces []backup.Namespace,
) (*Placement, error) {
	p := &Placement{namespaces: namespaces}
	p.HasChanged = !from.Settings.HasSameLayout(&backup.Settings{Namespaces: namespaces})
	var err error
	p.space, err = t.findHashSpace(ctx, from.Cluster)
	if err != nil && p.HasChanged {
		return nil, fmt.Errorf("--hash-tags has changed since the backup, and the keys' buckets are unknown: %w\n"+
			"without this flag, the command adds all keys that the cluster lacks", err)
	}
	return p, nil
}

// findHashSpace returns the target's hash function. Its seed is the cluster ID, unless 'unkai recover' has given the
// cluster a new identity. The target must therefore confirm the hash of one key.
func (t *Target) findHashSpace(ctx context.Context, cluster string) (*ring.Space, error) {
	seed, err := strconv.ParseUint(cluster, 16, 64)
	if err != nil {
		return nil, err
	}
	at, _, err := t.admin.Locate(ctx, "key")
	if err != nil {
		return nil, err
	}
	space := ring.NewSpace(seed, ring.MinBuckets) // Hashes do not depend on the number of buckets
	if fmt.Sprintf("%016x", space.Hash([]byte(cmp.Or(at.Group, at.Key)))) != at.Hash {
		return nil, errors.New("the cluster has a new identity")
	}
	return &space, nil
}
