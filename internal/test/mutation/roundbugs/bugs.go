// Package roundbugs lists bugs of the strong keys' protocol, for the mutation tests of its checkers.
// Package [unkai/internal/core/round] defines the terms, and its eviction.go explains flushed attempts.
package roundbugs

import "unkai/internal/test/mutation"

// These bugs were in release 0.6.0.
const (
	SeenFlushedAttempt = "a flushed attempt runs again although another coordinator has seen it"
	FlushedSurvivor    = "a flushed attempt is acknowledged"
	ChosenButUnseen    = "an attempt on a quorum counts as unseen"
	SoleProposer       = "the only replica accepts without a condition"
	// LateTopology is a bug of a driver, so InCore omits it.
	LateTopology = "a read is judged by a later topology"
)

// EvictedRoundRunsAgain was in release 0.7.0.
const EvictedRoundRunsAgain = "an evicted round returns the results of a second Apply"

const (
	accept   = "internal/core/round/accept.go"
	confirm  = "internal/core/round/confirm.go"
	doubt    = "internal/core/round/doubt.go"
	effect   = "internal/core/round/effect.go"
	eviction = "internal/core/round/eviction.go"
	full     = "internal/core/round/full_replicas.go"
	omitted  = "internal/core/round/omitted_value.go"
	prepare  = "internal/core/round/prepare.go"
	read     = "internal/core/round/read.go"
	start    = "internal/core/round/start.go"
	acceptor = "internal/core/register/acceptor.go"
	volatile = "internal/core/register/volatile.go"
)

// bug returns a bug that replaces original, which must occur exactly once in file. In the replacement, PLANTED
// expands to a check that this bug is enabled.
func bug(name, file, original, replacement string) mutation.Bug {
	return mutation.Bug{Name: name, Edits: []mutation.Edit{mutation.Replace(file, original, replacement)}}
}

// InCore returns the bugs of the packages round and register.
func InCore() []mutation.Bug {
	return []mutation.Bug{
		bug(SeenFlushedAttempt, doubt,
			"r.isUnseen(t):",
			"r.isUnseen(t) || PLANTED && hasSurvived && !r.mayBeChosen(t):"),
		bug(FlushedSurvivor, doubt,
			"case hasSurvived && !isFlushed:",
			"case hasSurvived && (PLANTED || !isFlushed):"),
		bug(ChosenButUnseen, doubt,
			"&& !r.mayBeChosen(t)\n",
			"&& (PLANTED || !r.mayBeChosen(t))\n"),
		bug(SoleProposer, acceptor,
			"if s.Accepted != base &&",
			"if !(PLANTED && next == 0) && s.Accepted != base &&"),
		bug("a write is acknowledged by one replica", accept,
			"case t.isAccepted(t.ok):",
			"case t.isAccepted(t.ok) || PLANTED && t.ok != 0:"),
		bug("a proposal ignores the values of the promises", prepare,
			"	if r.IsInDoubt() {\n		return r.resolveAttempts",
			"	if PLANTED && r.local.isKnown {\n		r.base.member = LocalBase\n	}\n	if r.IsInDoubt() {\n		return r.resolveAttempts"),
		bug("a round returns a value that is not chosen", prepare,
			"return isAbsent || t.isChosen()",
			"return PLANTED || isAbsent || t.isChosen()"),
		bug("a direct read returns a value that is not chosen", read,
			"case t.isChosen() && t.HasNewestValue():",
			"case (PLANTED || t.isChosen()) && t.HasNewestValue():"),
		bug("any chosen version confirms the local one", confirm,
			"&& t.newest.Version == r.local.Version",
			"&& (PLANTED || t.newest.Version == r.local.Version)"),
		bug("a proposer owns a value that was not chosen", start,
			"&& r.memory.isSettled(b)",
			"&& (PLANTED || r.memory.isSettled(b))"),
		bug("the proposer accepts its offer first", start,
			"r.requestAccept(r.view.AllMembers() &^ r.view.selfMask())",
			"r.requestAccept(r.view.AllMembers() &^ r.view.selfMask())\n	if PLANTED {\n		r.request.To = r.view.AllMembers()\n	}"),
		bug("a restart loses a promise in memory", volatile,
			"{ return kv.MakeBallot(min(counter+1, MaxCounter), 0) }",
			"{\n	if PLANTED {\n		return 0\n	}\n	return kv.MakeBallot(min(counter+1, MaxCounter), 0)\n}"),
		bug("an unresolved write runs again", doubt,
			"	case r.mayGetResponse(t, t.sent):",
			"	case PLANTED:\n		return r.apply(forPrepare)\n	case r.mayGetResponse(t, t.sent):"),
		bug("a lost response counts as a refusal", accept,
			"holders := t.sent &^ t.refused\n",
			"holders := t.sent &^ t.refused\n	if PLANTED {\n		holders = t.ok\n	}\n"),
		bug("a missing record proves that an attempt has vanished", doubt,
			"(t.purgedUpTo < first || rulesOutPurge)",
			"(PLANTED || t.purgedUpTo < first || rulesOutPurge)"),
		bug("a later promise hides that an attempt was seen", doubt,
			"&& !r.doubt.mayBeSeen &&",
			"&& (PLANTED || !r.doubt.mayBeSeen) &&"),
		bug("a replica without a record confirms any purge", acceptor,
			"s.Accepted == 0 && s.Promised >= b",
			"s.Accepted == 0 && (PLANTED || s.Promised >= b)"),
		bug("a later value confirms a purge", acceptor,
			"return s.Accepted == b ||",
			"return PLANTED && s.Accepted > b || s.Accepted == b ||"),
		bug("the full replicas need not be a quorum", full,
			"	if !t.isChosen() {",
			"	if !t.isChosen() && !(PLANTED && t.holders != 0) {"),
		bug("an accept sends a value that the round has not read", omitted,
			"		return r.base.Version\n",
			"		if PLANTED {\n			return Version{}\n		}\n		return r.base.Version\n"),
		bug("a ballot outranks an epoch", acceptor,
			"	return s.Epoch > e ||",
			"	if PLANTED {\n		return s.Accepted > b\n	}\n	return s.Epoch > e ||"),
		bug("a value of a later epoch proves that an attempt has vanished", doubt,
			"&& t.newest.Epoch <= r.doubt.epoch",
			"&& (PLANTED || t.newest.Epoch <= r.doubt.epoch)"),
		bug("a later set makes the whole round blind", effect,
			"&& !e.readsBase",
			"&& (PLANTED || !e.readsBase)"),
		bug("a refused set is blind", effect,
			"&& res.Status == kv.OK",
			"&& (PLANTED || res.Status == kv.OK)"),
		bug("only the last operation changes the item", effect,
			"	if change.Changed {\n",
			"	if PLANTED {\n		e.isChanged = false\n	}\n	if change.Changed {\n"),
		bug("a round forgets which operations are in an attempt", effect,
			"state.isModified = state.isModified ||",
			"state.isModified = !PLANTED && state.isModified ||"),
		bug("a round returns the results of its last attempt", doubt,
			"r.doubt.selected = uint8(survivor)",
			"r.doubt.selected = uint8(survivor)\n	if PLANTED {\n		r.doubt.selected = r.doubt.count - 1\n	}"),
		bug(EvictedRoundRunsAgain, doubt,
			"|| op.isIndependent",
			"|| !PLANTED && op.isIndependent"),
		bug("an evicted round returns a read from before the flush", doubt,
			"{ return r.purpose != forEviction ||",
			"{ return PLANTED || r.purpose != forEviction ||"),
		bug("a write that depends on its base is evicted", eviction,
			"if r.effect.hasDependentWrite {",
			"if !PLANTED && r.effect.hasDependentWrite {"),
		bug("attempts with different results are evicted", eviction,
			"&& !r.doubt.isReapplied",
			"&& (PLANTED || !r.doubt.isReapplied)"),
	}
}
