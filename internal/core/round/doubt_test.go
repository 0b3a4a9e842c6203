package round_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/command"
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
	effect.Start(&r.Round, new(unkai.Item), 0)
	op, res := unkai.Op{Kind: unkai.Add}, unkai.Result{Status: unkai.OK}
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
func (r *manualRound) respond(phase round.Action, responses ...round.Response) unkai.Ballot {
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
func (r *manualRound) holding(b unkai.Ballot) round.Response {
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
	rival := unkai.MakeBallot(r.Ballot().Counter()+unkai.Stride, 2)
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

// A round retries a phase at once only the first time, and only if it would not interrupt a rival's round.
func TestOnlyFirstRetryIsImmediate(t *testing.T) {
	for _, phase := range []round.Action{round.Prepare, round.Accept} {
		r := startManualRound(t, twoReplicas)
		var counter uint64
		outbid := func(phase round.Action) {
			counter += 1 << 32
			rival := unkai.MakeBallot(counter, 2)
			rejected := round.Response{Status: round.Rejected, Promised: rival}
			r.respond(phase, rejected, rejected)
		}
		if phase == round.Accept {
			r.respond(round.Prepare, success, success)
			r.applyChange()
		} else {
			outbid(round.Prepare)
			r.expect(round.Retry)
		}
		outbid(phase)
		r.expect(round.BackOff)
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
