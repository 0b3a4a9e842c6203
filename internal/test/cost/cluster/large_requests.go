//go:build linux && amd64

package main

import (
	"fmt"
	"strconv"
	"strings"
)

// This file has the loads whose requests read many keys, use large collections or compute.

const (
	// costlyShare divides the number of requests of a load in which each costs as much as many ordinary ones.
	costlyShare = 8

	keysPerMGET   = 100
	fieldsPerHash = 1000
	documentSize  = 4000

	loopScript = `local sum = 0 for i = 1, 1000 do sum = sum + i end return sum`
	jsonScript = `return cjson.encode(cjson.decode(ARGV[1]))`
)

func costlyLoad(fill []exchange, requests int, next func(i int) exchange) load {
	requests /= costlyShare
	return load{usesRedis: true, fill: fill, measured: repeat(requests, next), requests: requests}
}

func bulkString(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }

func (g *generator) mgets(requests int) load {
	mget := func(int) exchange {
		args := []string{"MGET"}
		for range keysPerMGET {
			args = append(args, keyName(g.IntN(g.keys)))
		}
		e := redisExchange(fmt.Sprintf("*%d\r\n", keysPerMGET), args...)
		e.responseLen += keysPerMGET * len(bulkString(strings.Repeat("x", valueSize)))
		return e
	}
	return costlyLoad(repeat(g.keys, g.redisSet), requests, mget)
}

func fieldName(i int) string { return fmt.Sprintf("f%04d", i) }

// createHash returns a hash in which each field's value is its number.
func createHash(key int) exchange {
	args := []string{"HSET", keyName(key)}
	for field := range fieldsPerHash {
		args = append(args, fieldName(field), strconv.Itoa(field))
	}
	return redisExchange(fmt.Sprintf(":%d\r\n", fieldsPerHash), args...)
}

// hgets gives each client its own hash, as hincrbys does.
func (g *generator) hgets(requests int) load {
	hget := func(i int) exchange {
		field := g.IntN(fieldsPerHash)
		return redisExchange(bulkString(strconv.Itoa(field)), "HGET", keyName(i%clientCount), fieldName(field))
	}
	return load{usesRedis: true, fill: repeat(clientCount, createHash), measured: repeat(requests, hget)}
}

// hincrbys gives each client its own hash, so that the edits of a wave cannot share a round.
func (g *generator) hincrbys(requests int) load {
	increments := map[[2]int]int{}
	hincrby := func(i int) exchange {
		key, field := i%clientCount, g.IntN(fieldsPerHash)
		increments[[2]int{key, field}]++
		response := fmt.Sprintf(":%d\r\n", field+increments[[2]int{key, field}])
		return redisExchange(response, "HINCRBY", keyName(key), fieldName(field), "1")
	}
	return costlyLoad(repeat(clientCount, createHash), requests, hincrby)
}

// newDocument returns JSON that cjson encodes to the same text again.
func newDocument() string {
	const format = `{"id":%d,"name":"article %d","price":%d.5,"tags":["new","sale"],"stocked":true}`
	var objects []string
	for i, size := 0, 0; size < documentSize; i++ {
		objects = append(objects, fmt.Sprintf(format, i, i, i))
		size += len(objects[i]) + len(",")
	}
	return "[" + strings.Join(objects, ",") + "]"
}

// scripts alternates between the interpreter's own work and that of cjson. The fill compiles both scripts.
func (g *generator) scripts(requests int) load {
	document := newDocument()
	eval := func(i int) exchange {
		if i%2 == 0 {
			return redisExchange(":500500\r\n", "EVAL", loopScript, "0")
		}
		return redisExchange(bulkString(document), "EVAL", jsonScript, "0", document)
	}
	return costlyLoad(repeat(clientCount, eval), requests, eval)
}
