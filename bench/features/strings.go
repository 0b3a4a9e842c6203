package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/bench/internal/wire"
	"unkai/client"
)

// listValueFeatures returns the reads and writes of single values.
func listValueFeatures(size, keys int) []feature {
	d := newStrings(fmt.Sprint("value", size, ":"), keys, newValue(size))
	suffix := ", " + formatSize(size)
	get, set := wire.Command("GET", d.key), wire.Command("SET", d.key, d.value)
	goGet := func(ctx context.Context, c *client.Client, key func() string) error {
		_, err := c.Get(ctx, key())
		return err
	}
	value := []byte(d.value)
	goSet := func(ctx context.Context, c *client.Client, key func() string) error {
		return c.Set(ctx, client.Item{Key: key(), Value: value})
	}
	return []feature{
		overWire("GET"+suffix, d, get),
		overWire("get"+suffix, d, wire.Text("get "+d.key)),
		overWire("GET"+suffix, d, wire.REST("GET", "/v1/keys/"+d.key, "")).like(get),
		overGoClient("Get"+suffix, d, goGet).like(get),
		overWire("SET"+suffix, d, set),
		overWire("set"+suffix, d, wire.Store("set", d.key, d.value)),
		overWire("PUT"+suffix, d, wire.REST("PUT", "/v1/keys/"+d.key, d.value)).like(set),
		overGoClient("Set"+suffix, d, goSet).like(set),
		overWire("GETEX"+suffix, d, wire.Command("GETEX "+d.key+" EX 86400")),
		overWire("EXISTS"+suffix, d, wire.Command("EXISTS", d.key)),
		overWire("STRLEN"+suffix, d, wire.Command("STRLEN", d.key)),
		overWire("TTL"+suffix, d, wire.Command("TTL", d.key)),
	}
}

// listBatchFeatures returns the requests with many keys.
func listBatchFeatures() []feature {
	d := newStrings("batch:", 10_000, newValue(100))
	keys := slices.Repeat([]string{d.key}, 100)
	mget := wire.Command("MGET", keys...)
	getMulti := func(ctx context.Context, c *client.Client, key func() string) error {
		chosen := make([]string, len(keys))
		for i := range chosen {
			chosen[i] = key()
		}
		items, err := c.GetMulti(ctx, chosen)
		if err == nil && len(items) == 0 {
			return wire.ErrMiss
		}
		return err
	}
	return []feature{
		overWire("MGET, 100 keys", d, mget),
		overWire("MGET, 7 keys", d, wire.Command("MGET", keys[:7]...)),
		overWire("get, 100 keys", d, wire.Text("get "+strings.Join(keys, " "))),
		overGoClient("GetMulti, 100 keys", d, getMulti).like(mget),
		overWire("EXISTS, 100 keys", d, wire.Command("EXISTS", keys...)),
		overWire("MSET, 100 keys", d, wire.Command("MSET", slices.Repeat([]string{d.key, d.value}, len(keys))...)),
		overWire("pipeline of 16 GETs", d, wire.Command("GET", d.key).Times(16)),
		overWire("pipeline of 16 SETs", d, wire.Command("SET", d.key, d.value).Times(16)),
		overWire("pipeline of 16 sets", d, wire.Store("set", d.key, d.value).Times(16)),
	}
}

// listMissFeatures returns the requests for keys that do not exist.
func listMissFeatures() []feature {
	d := newStrings("present:", 10_000, newValue(100))
	const key = "missing:" + wire.Key
	keys := slices.Repeat([]string{key}, 100)
	get := wire.Command("GET", key).ExpectMiss()
	return []feature{
		overWire("GET, missing key", d, get),
		overWire("get, missing key", d, wire.Text("get "+key).ExpectMiss()),
		overWire("HGET, missing key", d, wire.Command("HGET", key, "field").ExpectMiss()),
		overWire("DEL, missing key", d, wire.Command("DEL", key)),
		overWire("pipeline of 16 GETs, missing keys", d, get.Times(16)),
		overWire("MGET, 100 missing keys", d, wire.Command("MGET", keys...).ExpectMiss()),
		overWire("EXISTS, 100 missing keys", d, wire.Command("EXISTS", keys...)),
		overWire("DEL, 100 missing keys", d, wire.Command("DEL", keys...)),
	}
}

// newKey is a key that no earlier operation has used.
const newKey = "new:" + wire.Unique

// listKeyFeatures returns the counters, TTLs, conditional writes and deletes.
func listKeyFeatures() []feature {
	d := newStrings("counter:", 10_000, "1")
	incr, expire := wire.Command("INCR", d.key), wire.Command("EXPIRE", d.key, "86400")
	create, remove := wire.Command("SET "+newKey+" 1 NX"), wire.Command("DEL", newKey)
	transaction := wire.Pipeline(wire.Command("MULTI"), wire.Command("SET", newKey, "1"), wire.Command("EXEC"))
	watch := []wire.Request{wire.Command("WATCH", newKey), transaction}
	put, del := wire.REST("PUT", "/v1/keys/"+newKey, "1"), wire.REST("DELETE", "/v1/keys/"+newKey, "")
	goIncr := func(ctx context.Context, c *client.Client, key func() string) error {
		_, err := c.Incr(ctx, key(), 1)
		return err
	}
	goTouch := func(ctx context.Context, c *client.Client, key func() string) error {
		return c.Touch(ctx, key(), 24*time.Hour)
	}
	return []feature{
		overWire("meta get", d, wire.Text("mg "+d.key+" v t c")),
		overWire("binary get", d, wire.BinaryGet(d.key)),
		overWire("INCR", d, incr),
		overWire("pipeline of 16 INCRs", d, incr.Times(16)),
		overWire("incr", d, wire.Text("incr "+d.key+" 1")),
		overGoClient("Incr", d, goIncr).like(incr),
		overWire("EXPIRE", d, expire),
		overWire("gat", d, wire.Text("gat 86400 "+d.key)),
		overGoClient("Touch", d, goTouch).like(expire),
		overWire("SET NX and DEL", d, create, remove),
		overWire("add and delete", d, wire.Store("add", newKey, "1"), wire.Text("delete "+newKey)),
		overWire("PUT and DELETE", d, put, del).like(create, remove),
		overGoClient("Add and Delete", d, addAndDelete).like(create, remove),
		overWire("WATCH and MULTI", d, watch...),
		overGoClient("Update", d, update).like(watch...),
	}
}

func addAndDelete(ctx context.Context, c *client.Client, _ func() string) error {
	key := wire.Expand(newKey, wire.Unique, nextUnique())
	if err := c.Add(ctx, client.Item{Key: key, Value: []byte("1")}); err != nil {
		return err
	}
	return c.Delete(ctx, key)
}

func update(ctx context.Context, c *client.Client, _ func() string) error {
	key := wire.Expand(newKey, wire.Unique, nextUnique())
	_, err := c.Update(ctx, key, func([]client.Item) (client.Item, error) {
		return client.Item{Key: key, Value: []byte("1")}, nil
	})
	return err
}

// listAppendFeatures returns small changes of values that start with the given size.
func listAppendFeatures(size int) []feature {
	d := newStrings(fmt.Sprint("log", size, ":"), collectionKeys, newValue(size))
	d.grows = true
	suffix := ", " + formatSize(size)
	return []feature{
		overWire("APPEND"+suffix, d, wire.Command("APPEND", d.key, wire.Unique)),
		overWire("append"+suffix, d, wire.Store("append", d.key, wire.Unique)),
		overWire("SETRANGE"+suffix, d, wire.Command("SETRANGE", d.key, "50", wire.Unique)),
		overWire("GETRANGE"+suffix, d, wire.Command("GETRANGE", d.key, "50", "59")),
	}
}

// listNamespaceFeatures returns reads and writes in namespaces with other settings.
func listNamespaceFeatures() []feature {
	cache := newStrings("cache:", 1000, newValue(1000))
	cache.settings = []string{"namespace set cache: --max-bytes 1MiB --evict"}
	writable := newStrings("writable:", 1000, newValue(100))
	writable.settings = []string{"namespace set writable: --r 1 --w 1 --yes"}
	return []feature{
		overWire("SET, full cache", cache, wire.Command("SET", "cache:"+wire.Unique, cache.value)),
		overWire("GET, always writable", writable, wire.Command("GET", writable.key)),
		overWire("SET, always writable", writable, wire.Command("SET", writable.key, writable.value)),
	}
}
