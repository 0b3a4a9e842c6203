package main

import (
	"context"
	"iter"

	"unkai/bench/internal/wire"
	"unkai/client"
)

// listScanFeatures returns the listings and counts of a large database.
func listScanFeatures() []feature {
	d := newStrings("key:", 200_000, newValue(100))
	const prefix = "key:00001" // Of 100 keys
	keys := wire.Command("KEYS", prefix+"*")
	goKeys := func(ctx context.Context, c *client.Client, _ func() string) error { return drain(c.Keys(ctx, prefix)) }
	page := wire.Command("SCAN 0 COUNT 100")
	scan := feature{name: "redis SCAN, all 200000 keys", data: d, driver: scanAll, peer: valkey, peerDriver: scanAll}
	return []feature{
		overWire("SCAN, page of 100", d, page),
		scan.serial(),
		overWire("DBSIZE, 200000 keys", d, wire.Command("DBSIZE")).serial(),
		overWire("KEYS, 100 of 200000 keys", d, keys).serial(),
		overWire("list, page of 100", d, wire.REST("GET", "/v1/keys?limit=100", "")).like(page),
		overGoClient("Keys, 100 of 200000 keys", d, goKeys).like(keys).serial(),
	}
}

// listQueryFeatures returns the uses of a secondary index.
func listQueryFeatures() []feature {
	const keysPerUser = 100
	// The keys of one pipeline of the fill share their unique number.
	d := newStrings("indexed:", 10_000, `{"user":"u`+wire.Unique+`"}`)
	d.settings = []string{"index add indexed: user --wait"}
	condition := "user=" + wire.Expand("u"+wire.Unique, wire.Unique, keysPerUser)
	goFind := func(ctx context.Context, c *client.Client, _ func() string) error {
		return drain(c.Find(ctx, "indexed:", condition))
	}
	return []feature{
		overWire("query, 100 matches", d, wire.REST("GET", "/v1/keys?prefix=indexed:&"+condition, "")),
		overGoClient("Find, 100 matches", d, goFind),
		overCommands("find, 100 matches", d, "find indexed: "+condition),
		overWire("SET, indexed", d, wire.Command("SET", d.key, d.value)),
	}
}

func listCommandFeatures() []feature {
	d := newStrings("bulk:", 2000, newValue(1000))
	const (
		export = "export bulk: --output keys.jsonl"
		backup = "backup backup" + wire.Unique + " --prefix bulk:"
		remove = "delete --prefix bulk: --yes"
	)
	return []feature{
		overCommands("get", d, "get "+d.key),
		overCommands("set and delete", d, "set "+newKey+" 1", "delete "+newKey),
		overCommands("status", d, "status"),
		overCommands("keys, 2000 keys", d, "keys bulk:"),
		overCommands("export, 2 MB", d, export),
		overCommands("backup, 2 MB", d, backup),
		overCommands("export, delete and import, 2 MB", d, export, remove, "import json keys.jsonl"),
		overCommands("backup, delete and restore, 2 MB", d, backup, remove, "restore backup"+wire.Unique),
	}
}

// drain consumes a listing, which must not be empty.
func drain[T any](listing iter.Seq2[T, error]) error {
	result := wire.ErrMiss
	for _, err := range listing {
		if err != nil {
			return err
		}
		result = nil
	}
	return result
}
