package recovery

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// describePlan returns the flags of a plan and the conditions of its nodes. A question mark follows a node with
// unchecked addresses.
func describePlan(plan api.RecoveryPlan) string {
	var words []string
	for word, isSet := range map[string]bool{
		"needed": plan.Needed, "resumes": plan.Resumes, "upgrades": plan.FinishesUpgrade,
	} {
		if isSet {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	for _, n := range plan.Nodes {
		words = append(words, n.Condition+strings.Repeat("?", len(n.Unchecked)))
	}
	return strings.Join(words, " ")
}

// A recovery starts only if it is needed, and if the operator has named exactly the unreachable members.
func TestStartRecovery(t *testing.T) {
	lose3 := api.RecoveryRequest{Lost: []string{" 3 "}}
	unfinished := requestOf(1, 1, 2)
	pending := func(edit func(*disaster.Request)) func(*testNode) {
		return func(n *testNode) { n.peers[2].report.Request, n.peers[2].report.Number = edited(unfinished, edit), 1 }
	}
	same := pending(func(*disaster.Request) {})
	lackSpace := func(n *testNode) { n.peers[2].report.Space = &Space{CopyShortfall: 1} }
	rejectHandshake := func(n *testNode) {
		n.network.listeners[peerAddress(3)] = fetchedReport{err: &peer.HandshakeError{Node: 3, Err: errInjected}}
	}
	reportOf2 := func(edit func(*report)) func(*testNode) { return func(n *testNode) { edit(n.peers[2].report) } }
	type setups []func(*testNode)
	for name, c := range map[string]struct {
		isDown3 bool
		edit    func(*topology.Topology)
		setups  setups
		in      api.RecoveryRequest
		want    string // See describePlan
		wantErr string
	}{
		"healthy":      {want: "intact intact intact"},
		"new identity": {in: api.RecoveryRequest{NewIdentity: true}, want: "needed intact intact intact"},
		"lost node":    {isDown3: true, in: lose3, want: "needed intact intact lost?"},
		"old level": {
			isDown3: true, in: lose3, edit: func(top *topology.Topology) { top.RaisedLevel, top.Namespaces = 0, nil },
			want: "needed upgrades intact intact lost?",
		},
		"last old level": {
			isDown3: true, in: lose3,
			edit: func(top *topology.Topology) { top.RaisedLevel = topology.MinFeatureLevel - 1 },
			want: "needed upgrades intact intact lost?",
		},
		"lost quorum": {
			edit: func(top *topology.Topology) { *top, _ = top.StartNewIncarnation(2, 3) },
			want: "needed intact intact intact",
		},
		"damaged": {
			setups: setups{reportOf2(func(r *report) { r.Preview.Condition = disaster.Damaged })},
			want:   "needed intact damaged intact",
		},
		"corrupt records": {
			setups: setups{reportOf2(func(r *report) { r.Reason, r.Preview.Corrupt = "why", topology.BucketSet{1} })},
			want:   "needed intact damaged intact",
		},
		"restoring": {
			setups: setups{reportOf2(func(r *report) { r.Restoring = true })},
			want:   "needed outdated outdated outdated",
		},
		"same request": {
			isDown3: true, in: lose3, setups: setups{same, lackSpace, rejectHandshake},
			want: "needed resumes intact intact lost",
		},
		"other survivors": {setups: setups{same}, want: "needed intact intact intact"},
		"unfinished restore": {
			isDown3: true, in: lose3, setups: setups{pending(func(r *disaster.Request) { r.AwaitOthers = true })},
			want: "needed intact intact lost?",
		},
		"other identity": {
			isDown3: true, in: lose3, setups: setups{pending(func(r *disaster.Request) { r.NewIdentity = true })},
			want: "needed intact intact lost?",
		},
		"outdated inventory": {
			isDown3: true, in: lose3, setups: setups{same, reportOf2(func(r *report) { r.NeedsNewRequest = true })},
			want: "needed intact intact lost?",
		},
		"moved survivor": {
			isDown3: true, in: lose3, want: "needed intact intact lost?",
			setups: setups{func(n *testNode) {
				n.cfg.Join, n.peers[2].report.Address = []string{"new"}, "new"
				n.network.listeners = map[string]fetchedReport{"new": {id: 2}}
			}},
		},
		"forced": {
			isDown3: true, in: api.RecoveryRequest{Lost: lose3.Lost, Force: true}, setups: setups{rejectHandshake},
			want: "needed intact intact lost",
		},
		"lost node runs": {
			isDown3: true, in: lose3, setups: setups{rejectHandshake}, wantErr: "appears to be running",
		},
		"unnamed lost node":  {isDown3: true, wantErr: "no response from 0000000000000003 (address3)"},
		"lost node responds": {in: api.RecoveryRequest{Lost: []string{"1"}}, wantErr: "address1 is still reachable"},
		"lost node connects": {
			in: lose3, wantErr: "still reachable",
			setups: setups{func(n *testNode) { n.peers[3].report = nil; delete(n.members.book, 3) },
				reportOf2(func(r *report) { r.Contacts = []string{peerAddress(3)} })},
		},
		"a peer reaches it": {
			isDown3: true, in: lose3, setups: setups{reportOf2(func(r *report) { r.Reachable = []kv.NodeID{3} })},
			wantErr: "still reachable",
		},
		"old release":   {setups: setups{func(n *testNode) { n.peers[3].report = nil }}, wantErr: "cannot take part"},
		"unknown name":  {in: api.RecoveryRequest{Lost: []string{"x"}}, wantErr: "invalid node ID"},
		"no space":      {isDown3: true, in: lose3, setups: setups{lackSpace}, wantErr: "more free disk space"},
		"starting":      {setups: setups{reportOf2(func(r *report) { r.Starting = true })}, wantErr: "still opening"},
		"journal fails": {isDown3: true, in: lose3, setups: setups{(*testNode).breakJournal}, wantErr: journalError},
		"late newer snapshot": {
			edit: afterRestore, in: api.RecoveryRequest{NewIdentity: true}, wantErr: "has a newer topology",
			setups: setups{func(n *testNode) { n.peers[3].report.Preview.Topology = newTopology(n.t).Encode() }},
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			top := newTopology(t)
			if c.edit != nil {
				top = newTopology(t, c.edit)
			}
			n := newNode(t, 1, top, state{}).saveTopology().addPeers(2)
			if !c.isDown3 {
				n.addPeers(3)
			}
			for _, setup := range c.setups {
				setup(n)
			}
			plan, err := n.operator().StartRecovery(t.Context(), c.in)
			checkError(t, err, c.wantErr)
			req := n.cfg.Journal.Request()
			if (req != nil) != strings.Contains(c.want, "needed") || (err == nil && describePlan(plan) != c.want) {
				t.Fatalf("got %q and the request %+v, want %q", describePlan(plan), req, c.want)
			}
			if req != nil && ((req.ID == unfinished.ID) != plan.Resumes || req.Number != plan.Number) {
				t.Errorf("the plan %+v has started the request %+v", plan, req)
			}
		})
	}
}

func TestPlanPredictsLossAndStartsNothing(t *testing.T) {
	n := newNode(t, 1, newTopology(t), state{}).saveTopology()
	plan, err := n.operator().PlanRecovery(t.Context(), api.RecoveryRequest{Lost: []string{"2", "3"}})
	must(t, err)
	if !plan.Needed || len(plan.Suspect) != numBuckets || plan.Exact != 0 || n.cfg.Journal.Request() != nil {
		t.Errorf("got %+v and the journal %+v", plan, n.journal())
	}
}

// operatorOf returns an Operator whose topology changes take effect at once, or fail with err.
func operatorOf(n *testNode, err error) *Operator {
	o := n.operator()
	o.ChangeTopology = func(
		ctx context.Context, f func(*topology.Topology) (topology.Topology, error),
	) (*topology.Topology, error) {
		next, changeErr := f(n.members.top)
		if err := errors.Join(err, changeErr, ctx.Err()); err != nil {
			return nil, err
		}
		n.members.top = &next
		return &next, nil
	}
	return o
}

// The merge of a backup is recorded only while there is a loss. An acknowledgment returns the loss and clears it.
func TestLossIsReportedUntilAcknowledged(t *testing.T) {
	n := newNode(t, 1, newTopology(t, func(top *topology.Topology) { top.DataLoss.Lost.Add(3) }), state{})
	_, err := operatorOf(n, errInjected).AcknowledgeLoss(t.Context())
	checkError(t, err, errInjected.Error())
	checkError(t, operatorOf(n, errInjected).RecordBackupMerged(t.Context(), api.MergeProgress{}), errInjected.Error())
	for _, want := range []topology.DataLoss{{Lost: n.members.top.DataLoss.Lost, BackupMerged: true}, {}} {
		must(t, operatorOf(n, nil).RecordBackupMerged(t.Context(), api.MergeProgress{}))
		got, err := operatorOf(n, nil).AcknowledgeLoss(t.Context())
		if err != nil || !reflect.DeepEqual(got, api.NewDataLoss(want)) {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
	}
}
