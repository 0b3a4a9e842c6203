package rediscmd

import (
	"strings"

	"unkai/internal/core/resp"
)

// This file names the features of Redis that Unkai lacks. The server can then reply with the missing
// feature instead of "unknown command".

// MissingInScript returns the error for a feature that only the scripts of Redis have.
func MissingInScript(feature string) resp.Value { return Unsupported("scripts cannot use " + feature) }

// Administration is the feature of the commands that monitoring tools and operators send.
// The migration tools list these commands separately from those of applications.
const Administration = "Redis administration"

// PubSub is the feature of the commands that send and receive messages.
const PubSub = "pub/sub"

// Transfer is the feature of the commands that copy keys between servers in the format of Redis's files.
const Transfer = "serialized values"

var missingFeatures = func() map[string]string {
	byCommand := map[string]string{}
	for feature, names := range map[string]string{
		"blocking commands": "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin",
		PubSub:              "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
		"streams":           "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim",
		"commands that combine keys": "copy lcs lmpop move sdiff sdiffstore sinter sintercard sinterstore smove sort sort_ro " +
			"sunionstore zdiff zdiffstore zinter zintercard zinterstore zmpop zrangestore zunion zunionstore",
		"bitmaps":             "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
		"HyperLogLog":         "pfadd pfcount pfmerge",
		"geospatial indexes":  "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore",
		"TTLs of hash fields": "hexpire hexpireat hexpiretime hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl",
		"functions":           "fcall fcall_ro function",
		"client tracking":     "client|caching client|tracking",
		Transfer:              "dump migrate restore restore-asking",
		Administration: "acl bgrewriteaof bgsave client|kill client|list config|resetstat config|rewrite config|set debug failover " +
			"lastsave latency memory|doctor memory|malloc-stats memory|purge memory|stats " +
			"module monitor psync replconf replicaof save shutdown slaveof slowlog sync",
	} {
		for name := range strings.FieldsSeq(names) {
			byCommand[name] = feature
		}
	}
	return byCommand
}()

// FindMissingFeature returns the unsupported feature of Redis to which a command belongs, or "". The
// name is in lower case, and has the form "client|list" for a subcommand.
func FindMissingFeature(name string) string {
	if feature, ok := missingFeatures[name]; ok {
		return feature
	}
	command, _, _ := strings.Cut(name, "|")
	return missingFeatures[command]
}

// IsFeatureTest reports whether libraries send an unsupported command when they connect, and ignore the error.
// The server does not record a feature test as a refused command.
func IsFeatureTest(name string) bool {
	return name == "command|docs" || name == "client|maint_notifications"
}
