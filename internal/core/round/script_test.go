package round_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
)

// The model checker accepts any round that is safe, even one that gives up or sends needless requests. A script states
// the exact course of one round instead. Its words are the expected actions, and the last may be the outcome:
//
//	local:v prepare+omit:vf- await:..v accept:ooo succeeded
//
// A plus adds a flag of the request. After the colon, each node has one letter, which scriptRun.response turns into its
// response. A dot is a node that gets no request, and a dash one that has yet to respond. The word "next" gives the
// following try the next topology, and "purged" makes the local replica agree to a purge.
type script struct {
	name  string
	ops   string // Letters of opKind, and opWin
	words string
	setup
}

// opWin is a read that wins the right to recache the item. It changes the item, but is no write.
const opWin opKind = 'm'

// setup is the situation in which a round starts.
type setup struct {
	shape    shape // threeReplicas by default
	topology int   // Index of the first topology
	node     int
	// peers has a letter for each node that is not healthy: d is down, s is slow and F is full.
	peers                     string
	clockCounter, peerCounter uint64
	replicates, hasRival      bool
	memory                    round.Memory
}

const (
	rivalSeat     = 9
	storedCounter = 5 * kv.Stride // Of the value that exists before the round
)

type scriptRun struct {
	round.Round
	script
	t           *testing.T
	cluster     *cluster
	states      []round.OpState
	tally       round.Tally
	mayBePurged bool

	local      round.Record
	omitsValue bool
	responses  [maxNodes]round.Record // By member
	// accepted holds the last proposal that each node may have accepted, and promised the highest promise of any.
	accepted                    [maxNodes]round.Version
	promised                    kv.Ballot
	firstProposal, lastProposal kv.Ballot
}

func runScripts(t *testing.T, scripts []script) {
	clusters := map[shape]*cluster{}
	for _, s := range scripts {
		s.shape = cmp.Or(s.shape, threeReplicas)
		if clusters[s.shape] == nil {
			clusters[s.shape] = newCluster(s.shape)
		}
		t.Run(s.name, func(t *testing.T) { runScript(t, clusters[s.shape], s) })
	}
}

func runScript(t *testing.T, c *cluster, s script) *round.Round {
	r := &scriptRun{script: s, t: t, cluster: c, states: make([]round.OpState, len(s.ops))}
	r.loadView()
	words := strings.Fields(s.words)
	for i, word := range words {
		r.runLocalActions()
		switch want, letters, _ := strings.Cut(word, ":"); {
		case word == "next":
			r.topology++
		case word == "purged":
			r.mayBePurged = true
		case r.describeAction() != want:
			t.Fatalf("after %q: got %s, want %s", strings.Join(words[:i], " "), r.describeAction(), want)
		default:
			r.execute(letters)
		}
	}
	return &r.Round
}

func (r *scriptRun) loadView() {
	view := &r.cluster.topologies[r.topology].views[r.node]
	r.OnView(view, &round.Beliefs{
		ClockCounter: r.clockCounter,
		PeerCounter:  r.peerCounter,
		Live:         view.AllMembers() &^ selectMembers(view, r.peers, "d"),
		Avoided:      selectMembers(view, r.peers, "s"),
		Full:         selectMembers(view, r.peers, "F"),
	})
}

// selectMembers returns the members whose nodes have one of the wanted letters.
func selectMembers(view *round.View, letters, wanted string) (members quorum.Mask) {
	for i, id := range view.Route.Members {
		if int(id) <= len(letters) && strings.Contains(wanted, letters[id-1:id]) {
			members = members.With(i)
		}
	}
	return members
}

// runLocalActions executes the actions that have no word.
func (r *scriptRun) runLocalActions() {
	for {
		switch r.Action() {
		case round.Apply:
			r.apply()
		case round.AcquireTurn:
			r.OnTurn(r.hasRival)
		case round.Save:
			r.OnSaved()
		default:
			return
		}
	}
}

func (r *scriptRun) op(i int) *kv.Op {
	if opKind(r.ops[i]) == opWin {
		return &kv.Op{Meta: true}
	}
	return &realOps[r.ops[i]][i+1]
}

func (r *scriptRun) apply() {
	base := r.local
	if member := r.Base(); member != round.LocalBase {
		base = r.responses[member]
	}
	var it kv.Item
	if unique := r.View().VisibleCAS(&base); unique != 0 {
		it = kv.Item{Value: []byte{1}, CAS: unique, Stale: true}
	}
	oldLen := len(it.Value)
	if r.omitsValue && base == r.local {
		it.Value = nil
	}
	var effect round.Effect
	effect.Start(&r.Round, &it, oldLen)
	for i := range r.ops {
		var res kv.Result
		change, _ := command.Env{CAS: r.Unique(i), MaxValueLen: maxValueLen}.ApplyInPlace(&it, r.op(i), &res, nil)
		effect.Record(&r.states[i], r.op(i), &res, change, it.Exists())
	}
	effect.Grows = len(it.Value) > oldLen
	r.OnEffect(&effect)
}

var (
	actionWords = map[round.Action]string{
		round.ReadLocal: "local", round.PromiseLocally: "promise", round.Confirm: "confirm", round.Prepare: "prepare",
		round.Offer: "offer", round.Accept: "accept", round.CompleteAccept: "complete", round.Await: "await",
		round.AcceptAlone: "alone", round.Restore: "restore", round.Retry: "retry", round.BackOff: "backoff",
	}
	outcomeWords = [...]string{"succeeded", "not-applied", "split", "in-doubt"}
	causeWords   = [...]string{"", "local", "no-quorum", "no-space", "too-few", "out-of-ballots", "superseded"}
)

func (r *scriptRun) describeAction() string {
	word := actionWords[r.Action()]
	addFlag := func(name string, isSet bool) {
		if isSet {
			word += "+" + name
		}
	}
	switch request := r.Request(); r.Action() {
	case round.Confirm, round.Prepare, round.Offer, round.Accept, round.AcceptAlone:
		addFlag("omit", request.ValueOf != round.Version{})
		addFlag("values", request.WantsValue)
		addFlag("memory", request.MayStayInMemory)
		addFlag("reserve", request.UsesReserve)
	case round.Restore:
		addFlag("rerun", slices.ContainsFunc(r.states, func(s round.OpState) bool { return !r.Restores(s) }))
	case round.Finish:
		var outcomes []string
		for _, state := range r.states {
			outcomes = append(outcomes, outcomeWords[r.OutcomeOf(state)])
		}
		word = strings.Join(slices.Compact(outcomes), ",")
		if r.Outcome() != round.Succeeded {
			word += "/" + causeWords[r.Cause()]
		}
	default:
	}
	return word
}

func (r *scriptRun) execute(letters string) {
	action := r.Action()
	if (action == round.Prepare || action == round.AcceptAlone) && r.Ballot() <= r.promised {
		r.t.Fatalf("the ballot %v does not exceed the promise %v", r.Ballot(), r.promised)
	}
	switch {
	case action == round.Retry || action == round.BackOff:
		r.loadView()
	case action == round.Restore:
		r.OnRestored()
	case letters == "":
	case action == round.ReadLocal:
		r.readLocal(r.response(r.node, letters[0]))
	case action == round.PromiseLocally:
		r.OnLocalPromise(letters == "o")
	case action == round.AcceptAlone:
		r.OnLocalAccept(r.response(r.node, letters[0]))
	default:
		r.runPhase(letters)
	}
}

func (r *scriptRun) readLocal(resp *round.Response) {
	r.local = resp.Record
	r.omitsValue = r.MayOmitValue()
	for i := range r.ops {
		r.omitsValue = r.omitsValue && !command.NeedsValue(r.op(i))
	}
	r.OnLocalRecord(resp, round.Operations{Count: len(r.ops), Replicates: r.replicates}, r.memory)
}

func (r *scriptRun) runPhase(letters string) {
	action, view := r.Action(), r.View()
	if action == round.Await || action == round.CompleteAccept {
		r.ResumeTally(&r.tally, new(r.tally))
	} else if r.tally = r.StartTally(); r.tally.IsDecided() {
		r.t.Fatalf("the phase of %s is decided without a response", letters)
	}
	if to := view.AllMembers() &^ selectMembers(view, letters, "."); action != round.Await && to != r.Request().To {
		r.t.Fatalf("the request for %s goes to the members %b, want %b", letters, r.Request().To, to)
	}
	for member, id := range view.Route.Members {
		node, letter := int(id)-1, letters[id-1]
		if next := r.Request().NextBallot; next != 0 && letter != '.' {
			r.firstProposal, r.lastProposal = cmp.Or(r.firstProposal, r.Ballot()), r.Ballot()
			if strings.IndexByte("ou-", letter) >= 0 {
				r.accepted[node] = round.Version{Ballot: r.Ballot(), Epoch: view.Route.Epoch}
				r.promised = max(r.promised, next)
			}
		}
		if letter != '.' && letter != '-' {
			resp := r.response(node, letter)
			r.responses[member] = resp.Record
			r.tally.Record(member, resp)
		}
	}
	if !r.tally.IsDecided() {
		r.t.Fatalf("the responses %s do not decide the phase", letters)
	}
	r.OnTally(&r.tally, r.mayBePurged)
}

// response returns the response that a letter stands for.
func (r *scriptRun) response(node int, letter byte) *round.Response {
	self, _ := r.View().Topology().Node(kv.NodeID(r.node + 1))
	oldEpoch, epoch := r.cluster.topologies[0].views[0].Route.Epoch, r.View().Route.Epoch
	resp := new(round.Response)
	hold := func(counter uint64, seat kv.Seat, e kv.Epoch) {
		b := kv.MakeBallot(counter, seat)
		resp.Record = round.Record{Ballot: b, Epoch: e, CAS: uint64(b)}
		resp.Promised = b.Heir()
	}
	switch letter {
	case 'o': // Success, without a record
	case 'p': // No record, after a purge that may have removed the first proposal
		resp.MinBallot = r.firstProposal
	case 'v': // The value from before the round
		hold(storedCounter, rivalSeat, oldEpoch)
	case 'm': // That value, and a minimum ballot that a migration has raised to the first proposal
		hold(storedCounter, rivalSeat, oldEpoch)
		resp.MinBallot = r.firstProposal
	case 'c': // That value, accepted in the current epoch
		hold(storedCounter, rivalSeat, epoch)
	case 't': // A tombstone that has replaced it
		hold(storedCounter+1, rivalSeat, oldEpoch)
		resp.Record.CAS = 0
	case 'w', 'W': // An earlier write of this node
		hold(storedCounter, self.Seat, oldEpoch)
	case 'a', 'A': // This round's proposal
		hold(r.accepted[node].Ballot.Counter(), self.Seat, r.accepted[node].Epoch)
	case 'n', 'N': // A rival's value, newer than all proposals
		hold(r.lastProposal.Counter()+1, rivalSeat, epoch)
	case 'r': // Rejected in favor of a rival
		resp.Status, resp.Promised = round.Rejected, kv.MakeBallot(r.Ballot().Counter()+3*kv.Stride, rivalSeat)
		r.promised = max(r.promised, resp.Promised)
	case '=': // Rejected, because the request's condition is not met
		resp.Status, resp.Promised = round.Rejected, r.Ballot()
	case 'e', 'E': // In an earlier or a later epoch
		resp.Status, resp.IsAhead = round.Fenced, letter == 'E'
	default:
		resp.Status = map[byte]round.Status{
			'f': round.Failed, 'F': round.Full, 'l': round.ValueMissing, 'u': round.Unknown,
		}[letter]
	}
	switch letter { // The last promise went to another proposer than the value's
	case 'W', 'A':
		resp.Promised = kv.MakeBallot(resp.Promised.Counter(), rivalSeat)
	case 'N':
		resp.Promised = kv.MakeBallot(resp.Promised.Counter()+1, self.Seat)
	}
	return resp
}
