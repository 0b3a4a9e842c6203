package redis

import (
	"bytes"
	"errors"
	"fmt"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// This file has the error replies of the Redis port. Only a request on one record is atomic, and keys share
// a record only if they have the same hash tag in a namespace with that setting. The CROSSSLOT errors
// reject requests that would lose their atomicity otherwise.

// hashTagHint ends each CROSSSLOT error, until conn.explainCrossSlot replaces it.
const hashTagHint = "give the keys one {tag} and run 'unkai namespace set PREFIX --hash-tags'"

var (
	notAtomic = resp.Error(
		"CROSSSLOT writing several keys is not atomic; allow it with --redis-non-atomic, or " + hashTagHint)
	notIsolated = resp.Error(
		"CROSSSLOT a transaction with several keys is not atomic; allow it with --redis-non-atomic, or " + hashTagHint)
	notSplit  = resp.Error("CROSSSLOT this command must be atomic, so it accepts only one key; or " + hashTagHint)
	secondKey = resp.Error("CROSSSLOT scripts and WATCH must use the same key throughout; or " + hashTagHint)
	notStrong = rediscmd.Unsupported(
		"an always-writable key supports only reads, DEL, and SET and EXPIRE without conditions")
	eventualInMulti = rediscmd.Unsupported(
		"a transaction cannot change an always-writable key atomically; allow it with --redis-non-atomic")
	groupTooLarge = rediscmd.Unsupported("not applied: " + hashtag.TooLargeText)
	notQueued     = resp.Error("ERR Command not allowed inside a transaction")
	noMemory      = notApplied(frontend.ErrNoBufferMemory)
)

// limitNotice has the exact text of Redis, which libraries recognize.
const limitNotice = "-ERR max number of clients reached\r\n"

// The codes of failures. None is ERR, because phpredis returns the same for ERR as for a miss.
// None is a code of Redis either, such as MASTERDOWN or TRYAGAIN. Libraries resend a whole pipeline after
// those, including the writes that succeeded. "ERR" still follows the code, because programs may search for it.
const (
	codeNotApplied = "NOTAPPLIED "
	codeInDoubt    = "INDOUBT "
)

func notApplied(err error) resp.Value {
	switch {
	case errors.Is(err, hashtag.ErrTooLarge):
		return groupTooLarge
	case errors.Is(err, errTooMuchWork), errors.Is(err, rediscmd.ErrTooManySteps), errors.Is(err, errNameNotStored):
		// A retry cannot succeed.
		return rediscmd.Unsupported("not applied: " + err.Error())
	}
	return resp.Error(codeNotApplied + "ERR not applied: " + err.Error())
}

func inDoubt(err error) resp.Value { return resp.Error(codeInDoubt + "ERR in doubt: " + err.Error()) }

// partlyApplied returns the reply to a request with several keys that failed after a write.
func partlyApplied(failure resp.Value) resp.Value {
	reason := failure.Bytes
	for _, prefix := range []string{codeNotApplied, codeInDoubt, "ERR ", "not applied: ", "in doubt: "} {
		reason = bytes.TrimPrefix(reason, []byte(prefix))
	}
	return inDoubt(fmt.Errorf("some of the keys may have changed: %s", reason))
}

// describeFailure returns the reply for a result that has an error.
func describeFailure(res *kv.Result) resp.Value {
	switch denied, isDenied := errors.AsType[frontend.PermissionError](res.Err); {
	case isDenied:
		return resp.Error("NOPERM " + denied.Error())
	case res.Status == kv.InDoubt:
		return inDoubt(res.Err)
	}
	return notApplied(res.Err)
}

const (
	unknownCommandText    = "ERR unknown command"
	unknownSubcommandText = "ERR unknown subcommand"
	unknownInScriptText   = "Unknown Redis command called from script:"
)

func unknownCommand(name []byte) resp.Value {
	text := fmt.Sprintf(unknownCommandText+" '%.128s'", name)
	switch feature := rediscmd.FindMissingFeature(rediscmd.Keyword(name)); {
	case feature == rediscmd.Transfer:
		text += "; " + remedyTransfer
	case feature != "":
		text += "; Unkai lacks " + feature
	}
	return resp.Error(text)
}

func unknownSubcommand(name []byte) resp.Value {
	return resp.Error(fmt.Sprintf(unknownSubcommandText+" '%.128s'", name))
}

func unknownInScript(name []byte) resp.Value {
	return rediscmd.Unsupported(fmt.Sprintf(unknownInScriptText+" '%.128s'", name))
}
