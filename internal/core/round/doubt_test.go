package round_test

import (
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/round"
)

// manualRound feeds a round the responses that a test chooses. It is for cases beyond the bounds of the search.
type manualRound struct {
	round.Round
	t    *testing.T
	view *round.View
}

// startManualRound runs a change of an absent key up to its first prepare.
func startManualRound(t *testing.T, s shape) *manualRound {
	r := &manualRound{t: t, view: &newCluster(s).topologies[0].views[0]}
	r.OnView(r.view, new(round.Beliefs))
	r.OnLocalRecord(new(round.Response), round.Operations{Count: 1}, round.Memory{})
	r.applyChange()
	r.OnTurn(true)
	return r
}

func (r *manualRound) applyChange() {
	r.expect(round.Apply)
	var effect round.Effect
	effect.Start(&r.Round, new(kv.Item), 0)
	op, res := kv.Op{Kind: kv.Add}, kv.Result{Status: kv.OK}
	effect.Record(new(round.OpState), &op, &res, command.Effect{Changed: true, Replaced: true}, true)
	r.OnEffect(&effect)
}

func (r *manualRound) expect(want round.Action) {
	r.t.Helper()
	if got := r.Action(); got != want {
		r.t.Fatalf("got action %d, want %d", got, want)
	}
}

// respond completes a phase with one response for each member, and returns its ballot.
func (r *manualRound) respond(phase round.Action, responses ...round.Response) kv.Ballot {
	r.t.Helper()
	if action := r.Action(); action == round.Retry || action == round.BackOff {
		r.OnView(r.view, new(round.Beliefs))
		r.OnTurn(true)
	}
	r.expect(phase)
	ballot := r.Ballot()
	tally := r.StartTally()
	for i := range responses {
		tally.Record(i, &responses[i])
	}
	r.OnTally(&tally, false)
	if r.Action() == round.Save {
		r.OnSaved()
	}
	return ballot
}

// holding returns the promise of a replica that has accepted a ballot, and has promised nothing since.
func (r *manualRound) holding(b kv.Ballot) round.Response {
	version := round.Version{Ballot: b, Epoch: r.view.Route.Epoch}
	return round.Response{Record: round.Record{Version: version, CAS: uint64(b)}, Promised: b.Heir()}
}

var (
	success = round.Response{Status: round.OK}
	failed  = round.Response{Status: round.Failed}
	fenced  = round.Response{Status: round.Fenced}
)

// The only holder of an attempt misses the next prepare, and then accepts the next attempt. That replaces the promise
// of a rival, which has found the first attempt there and has completed it.
func TestAcceptDoesNotHideThatAttemptWasSeen(t *testing.T) {
	r := startManualRound(t, shape{replicas: 5, attached: 5, size: 5})
	r.respond(round.Prepare, success, success, success, success, success)
	r.applyChange()
	r.respond(round.Accept, success, failed, failed, failed, failed)
	r.respond(round.Prepare, failed, success, success, failed, success)
	r.applyChange()
	rival := kv.MakeBallot(r.Ballot().Counter()+kv.Stride, 2)
	rejected := round.Response{Status: round.Rejected, Promised: rival.Heir()}
	second := r.respond(round.Accept, success, rejected, rejected, rejected, rejected)
	completed := r.holding(rival)
	r.respond(round.Prepare, r.holding(second), completed, completed, completed, completed)
	r.expect(round.Finish)
	if r.Outcome() != round.InDoubt {
		t.Errorf("got outcome %d, want in doubt", r.Outcome())
	}
}

// One of two replicas is late to learn of an epoch, so every try adds an attempt.
func TestLastTryMayStillSucceed(t *testing.T) {
	r := startManualRound(t, twoReplicas)
	r.respond(round.Prepare, success, success)
	r.applyChange()
	for range round.MaxTries {
		last := r.respond(round.Accept, success, fenced)
		r.respond(round.Prepare, r.holding(last), fenced)
		r.OnRestored()
	}
	r.respond(round.Accept, success, success)
	r.expect(round.Finish)
	if r.Outcome() != round.Succeeded {
		t.Errorf("got outcome %d, want success", r.Outcome())
	}
}

// A prepare needs a slow replica if another one has failed. After a conflict it does not wait, because a new try
// is faster.
func TestPrepareWaitsForSlowReplicaUnlessThereIsConflict(t *testing.T) {
	rejected := round.Response{Status: round.Rejected, Promised: 1 << 60}
	for _, response := range []round.Response{failed, fenced, rejected} {
		var r round.Round
		r.OnView(&newCluster(shape{replicas: 3, attached: 3, size: 3}).topologies[0].views[0],
			&round.Beliefs{Avoided: 1 << 2})
		r.OnLocalRecord(new(round.Response), round.Operations{Count: 1}, round.Memory{})
		manual := &manualRound{Round: r, t: t}
		manual.applyChange()
		manual.OnTurn(true)
		manual.expect(round.Prepare)
		tally := manual.StartTally()
		tally.Record(0, &success)
		tally.Record(1, &response)
		if got, want := tally.IsDecided(), response != failed; got != want {
			t.Errorf("after the response %+v, IsDecided is %t", response, got)
		}
	}
}

func TestAttempts(t *testing.T) {
	const (
		// The attempt may be chosen, or only the local replica has it.
		lost, private = "local:w accept:ouu ", "local:w accept:orr backoff "
		unknown       = " in-doubt/superseded"
	)
	nextEpoch := setup{shape: threeReplicas.with("p")}
	runScripts(t, []script{
		{"chosen", "a", lost + "retry prepare:aa- restore succeeded", setup{}},
		{"on one replica", "a", lost + "retry prepare:aw- restore accept:oo- succeeded", setup{}},
		{"replaced", "ra", lost + "retry prepare:fnn not-applied,in-doubt/superseded", setup{}},

		{"newer than all values", "a", lost + "retry prepare:fww accept:foo succeeded", setup{}},
		{"older than a lower ballot", "a", lost + "next retry prepare:fcc" + unknown, nextEpoch},
		{"above all purges", "a", lost + "purged retry prepare:foo accept", setup{}},
		{"below a purge of other keys", "a", lost + "retry prepare:fpp accept", setup{}},
		{"below a purge of its key", "a", lost + "purged retry prepare:fpp" + unknown, setup{}},
		{"below a purge in a later epoch", "a", lost + "next retry prepare:fpp" + unknown, nextEpoch},
		{"flushed in place", "a", lost + "next retry prepare:fmm accept", setup{shape: threeReplicas.with("f")}},
		{
			"flushed during a migration", "a", "local:w accept:ouu. next next retry prepare:fmmm" + unknown,
			setup{shape: shape{replicas: 3, attached: 3, size: 4, changes: "jfsr"}},
		},

		{"unseen", "a", private + "prepare:ann accept:ooo succeeded", setup{}},
		{"unseen on a late replica", "a", private + "prepare:-nn await:a.. accept", setup{}},
		{"on an unreachable replica", "a", private + "prepare:fnn" + unknown, setup{}},
		{"prepared by a rival", "a", private + "prepare:Ann" + unknown, setup{}},
		{"overwritten by a rival", "a", private + "prepare:Nnn" + unknown, setup{}},
		{"on other replicas", "a", "local:w accept:orr. next backoff prepare:annn" + unknown, setup{shape: migration}},

		// The round's own prepares replace the promise that shows the rival.
		{"unseen twice", "a", private + "prepare:aff backoff prepare:ann accept", setup{}},
		{
			"seen in a failed prepare", "a", private + "prepare:Aff backoff prepare:aff backoff prepare:ann" + unknown,
			setup{},
		},
		{"seen beside another epoch", "a", private + "prepare:Ane backoff prepare:ann" + unknown, setup{}},
		{
			"seen before a write-back", "a", private + "prepare:Aww restore accept:orr backoff prepare:ann" + unknown,
			setup{},
		},
		{"out of reach", "a", private + "prepare:Eww accept:rrr backoff prepare:ann accept", setup{}},
		{"within reach", "a", private + "prepare:eww accept:rrr backoff prepare:ann" + unknown, setup{}},
		{"on a replica that is worth the wait", "a", private + "prepare:-ee await:a.. backoff", setup{}},
		{"on replicas that can prove nothing", "a", lost + "retry prepare:-ee backoff", setup{}},

		// An operation is in doubt if it has changed the item in any attempt.
		{
			"with a change in the first", "n",
			"local:t prepare:tt- accept:ouu retry prepare:fvv accept:fuu backoff prepare:fnn" + unknown, setup{},
		},
		{
			"with a change in the second", "nt",
			"local:w accept+omit:ouu retry prepare:foo accept:fuu backoff prepare:fnn" + unknown, setup{},
		},
	})
}

// On a cache, a flushed attempt counts as stored and evicted if no client can tell the difference.
func TestEviction(t *testing.T) {
	const flushed, unknown = "local:w accept:ouu next retry ", " in-doubt/superseded"
	cache := setup{shape: threeReplicas.asCache().with("f")}
	copying := cache
	copying.replicates = true
	runScripts(t, []script{
		{"set", "s", flushed + "prepare:aa- restore succeeded", cache},
		{"set on one replica", "s", flushed + "prepare:awf restore succeeded", cache},
		{"write after a set", "sa", flushed + "prepare:aaf restore succeeded", cache},
		{"read before a set", "rs", flushed + "prepare:aaf restore+rerun succeeded", cache},
		{"write before a set", "as", flushed + "prepare:aaf" + unknown, cache},
		{"win before a set", "ms", flushed + "prepare:aaf" + unknown, cache},
		{"no cache", "s", flushed + "prepare:aaf" + unknown, setup{shape: threeReplicas.with("f")}},
		{"no flush", "s", "local:w accept:ouu purged retry prepare:fpp" + unknown, cache},
		{"new item", "s", flushed + "prepare:anf" + unknown, cache},
		{"replication", "s", flushed + "prepare:aaf" + unknown, copying},
		{
			"no read quorum", "s", "local:w accept:ou next retry prepare:af" + unknown,
			setup{shape: twoReplicas.asCache().with("f")},
		},
		{
			"attempts with different results", "s",
			"local:w accept:ouu retry prepare:fww accept:ouu next backoff prepare:aaf" + unknown, cache,
		},
	})
}
