package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
)

// collectionKeys is the number of keys over which the collections of one type and size are spread.
const collectionKeys = 100

// dataset is a set of keys that features use.
type dataset struct {
	key      string // The pattern of the keys, with [wire.Key]
	keys     int
	members  int      // Of each collection
	settings []string // Unkai's commands that precede the first write
	// A key is either a string with this value, or the collection that create returns the command for.
	value    string
	create   func() wire.Request
	neighbor *dataset // Further keys with the same hash tags
	grows    bool     // The operations enlarge the values, so each round starts from new ones
}

// newValue returns n bytes of random text. It starts with [wire.Unique], so that each write changes its key.
func newValue(n int) string {
	random := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // Never fails
	return (wire.Unique + base64.StdEncoding.EncodeToString(random))[:n]
}

func newStrings(prefix string, keys int, value string) *dataset {
	return &dataset{key: prefix + wire.Key, keys: keys, value: value}
}

// member is the pattern of a collection's members.
const member = "m" + wire.Member

// newCollections returns collections that command creates, which is HSET, SADD, ZADD or RPUSH.
func newCollections(command, key string, members int) *dataset {
	d := &dataset{key: key, keys: collectionKeys, members: members}
	d.create = func() wire.Request {
		var args []string
		for i := range members {
			name := wire.Expand(member, wire.Member, i)
			switch command {
			case "HSET":
				args = append(args, name, strconv.Itoa(i))
			case "ZADD":
				args = append(args, strconv.Itoa(i), name)
			default:
				args = append(args, name)
			}
		}
		return wire.Command(command+" "+key, args...)
	}
	return d
}

// formatSize returns a number of bytes as it appears in a row's name.
func formatSize(n int) string {
	if n%1000 == 0 {
		return fmt.Sprint(n/1000, " kB")
	}
	return fmt.Sprint(n, " B")
}

// loadedData records which datasets each server holds.
type loadedData map[loadedDataset]bool

type loadedDataset struct {
	server *system.Server
	data   *dataset
}

// ensure writes a dataset to a server, unless the server already holds it.
func (l loadedData) ensure(ctx context.Context, s *system.Server, d *dataset) error {
	if l[loadedDataset{s, d}] && !d.grows {
		return nil
	}
	l[loadedDataset{s, d}] = true
	if s.Kind.IsUnkai() {
		for _, line := range d.settings {
			if err := s.RunCommand(ctx, strings.Fields(line)...); err != nil {
				return err
			}
		}
	}
	for ; d != nil; d = d.neighbor {
		if err := d.write(ctx, s); err != nil {
			return err
		}
	}
	return settle(ctx, s)
}

func (d *dataset) write(ctx context.Context, s *system.Server) error {
	switch {
	case d.create != nil:
		return s.WriteKeys(ctx, d.keys, d.create())
	case s.Name == valkey:
		return s.WriteKeys(ctx, d.keys, wire.Command("SET", d.key, d.value))
	}
	return s.WriteKeys(ctx, d.keys, wire.Store("set", d.key, d.value))
}
