package redis

import (
	"bytes"
	"slices"
	"strings"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

const (
	reasonUnknown     = "unknown_command"
	remedyUnknown     = "see docs/reference/REDIS-PROTOCOL.md for the supported commands"
	remedyTransfer    = "copy keys in with 'unkai import redis' and out with 'unkai export --format redis'"
	remedyNonAtomic   = "put the keys in a cache namespace or pass --redis-non-atomic"
	remedyHashTags    = "give the keys one {tag} and turn on --hash-tags; see docs/REDIS.md#hash-tags"
	remedyOneKey      = remedyHashTags + "; or use one key per request"
	remedySeveralKeys = remedyNonAtomic + "; or " + remedyHashTags
)

// refusal describes an error for a request that Redis would serve. Such an error can pass through a script
// or another node, so only the start of its text identifies it. The port counts refusals, so that the status
// can show an operator what an application lacks and how to remedy it.
type refusal struct {
	start  resp.Value
	reason string
	remedy string
}

// refusals is searched in order. The last entry matches every other reply with the code UNSUPPORTED.
var refusals = []refusal{
	{resp.Error(unknownCommandText), reasonUnknown, remedyUnknown},
	{resp.Error(unknownSubcommandText), reasonUnknown, remedyUnknown},
	{
		rediscmd.Unsupported(unknownInScriptText), "unknown_in_script",
		"scripts can use only the commands that act on keys; see docs/reference/REDIS-PROTOCOL.md",
	},
	{notAtomic, "crossslot", remedySeveralKeys},
	{notIsolated, "crossslot", remedySeveralKeys},
	{notSplit, "crossslot_atomic", remedyOneKey},
	{secondKey, "crossslot_atomic", remedyOneKey},
	{rediscmd.TooLarge, "too_large", "raise --max-value or store less in one key"},
	{groupTooLarge, "too_large", "raise --max-value or store less under one hash tag"},
	{notStrong, "always_writable", "move the key to a strong namespace"},
	{eventualInMulti, "always_writable", remedyNonAtomic},
	{notQueued, "in_transaction", "send the command outside MULTI"},
	{
		rediscmd.MissingInScript(""), "missing_in_script",
		"change the script; docs/reference/REDIS-PROTOCOL.md lists what scripts cannot use",
	},
	{stopScript, "script_limit", "see docs/reference/REDIS-PROTOCOL.md#script-limits"},
	{rediscmd.Unsupported(frontend.ErrNoCache.Error()), frontend.ReasonNoCache, frontend.FlushRemedy},
	{rediscmd.Unsupported(""), "limit", "see docs/reference/REDIS-PROTOCOL.md#differences-from-redis"},
}

// recordRefusal reports an error reply to the operator if Redis would have served the request. It also gives such a
// reply the code UNSUPPORTED in place of a plain ERR, for which phpredis returns the same as for a miss.
// It skips feature tests, which libraries send when they connect and whose errors they ignore.
func (c *conn) recordRefusal(request [][]byte, reply *resp.Value) {
	i := slices.IndexFunc(refusals, func(r refusal) bool {
		// The hint at the end of a CROSSSLOT error may already have been replaced, so it is not compared.
		return bytes.HasPrefix(reply.Bytes, bytes.TrimSuffix(r.start.Bytes, []byte(hashTagHint)))
	})
	if i < 0 || c.Client.NeedsLogin() {
		return
	}
	r := refusals[i]
	name := nameRefusedCommand(request, reply.Bytes)
	switch feature := rediscmd.FindMissingFeature(name); {
	case feature == rediscmd.Transfer:
		r.remedy = remedyTransfer
	case feature != "":
		r.remedy = "Unkai lacks " + feature + "; turn that off in the client or keep it on Redis"
	}
	if rediscmd.IsFeatureTest(name) || isStackExchangeFeatureTest(request) {
		return
	}
	c.RecordRefusal(name, r.reason, r.remedy)
	if text, isPlain := bytes.CutPrefix(reply.Bytes, []byte("ERR ")); isPlain {
		*reply = rediscmd.Unsupported(string(text))
	}
}

// nameRefusedCommand returns only text that looks like a command, because a confused client may send a
// password or a value in its place.
func nameRefusedCommand(request [][]byte, reply []byte) (name string) {
	switch _, quoted, inScript := bytes.Cut(reply, []byte(unknownInScriptText+" '")); {
	case inScript:
		called, _, _ := bytes.Cut(quoted, []byte("'"))
		name = rediscmd.Keyword(called)
	case len(request) > 1 && bytes.HasPrefix(reply, []byte(unknownSubcommandText)):
		name = rediscmd.Keyword(request[0]) + "|" + rediscmd.Keyword(request[1])
	case len(request) > 0:
		name = rediscmd.Keyword(request[0])
	}
	if name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz._-|") != "" {
		return frontend.OtherCommand
	}
	return name
}
