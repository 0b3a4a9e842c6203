package verdict

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

func TestChooseNextStep(t *testing.T) {
	healthy, oneDown := new(api.FaultTolerance), &api.FaultTolerance{Unreachable: []string{"a"}}
	for want, s := range map[string]Situation{
		"unkai recover": {FaultTolerance: &api.FaultTolerance{Unavailable: 3, LostBuckets: 3}},
		"unkai recover --lost a,retired": {DataLoss: new(api.DataLoss), FaultTolerance: &api.FaultTolerance{
			Unavailable:    1,
			Unreachable:    []string{"a", "b"},
			Damaged:        []api.DamagedNode{{Node: "b"}},
			HandoffPending: []string{"retired"},
		}},
		"unkai replace a new":  {FaultTolerance: oneDown, Spare: []string{"new"}, DataLoss: new(api.DataLoss)},
		"unkai job cancel":     {FaultTolerance: oneDown, HasJob: true, Job: api.Job{WaitsForDownNode: true}},
		"unkai job resume":     {FaultTolerance: oneDown, HasJob: true, Job: api.Job{State: api.JobPaused}},
		"unkai jobs":           {FaultTolerance: oneDown, HasJob: true, Job: api.Job{Blocked: true}},
		"unkai detach a":       {FaultTolerance: oneDown},
		"":                     {FaultTolerance: oneDown, LacksNodes: true},
		api.MergeBackupCommand: {FaultTolerance: healthy, DataLoss: new(api.DataLoss)},
		api.AcknowledgeCommand: {FaultTolerance: healthy, DataLoss: &api.DataLoss{BackupMerged: true}},
		"unkai attach new":     {FaultTolerance: healthy, HasShrunk: true, LacksNodes: true, Spare: []string{"new"}},
	} {
		if step := s.ChooseNextStep(); step == nil || step.Command != want {
			t.Errorf("got %+v, want the command %q", step, want)
		}
	}
	blocked := Situation{
		FaultTolerance: &api.FaultTolerance{UnderReplicated: &api.UnderReplication{Remedy: "wait"}},
		Forecasts:      []api.Forecast{{BlockedReason: "no space"}},
	}
	if step := blocked.ChooseNextStep(); !strings.Contains(step.Text, "no space") {
		t.Errorf("a node that cannot be refilled has the step %+v", step)
	}
	blocked.ReplacedStores = []string{"store/damaged-1"}
	if step := blocked.ChooseNextStep(); !strings.Contains(step.Text, "move store/damaged-1") {
		t.Errorf("a node whose kept store blocks its refill has the step %+v", step)
	}
	scheduled := Situation{FaultTolerance: oneDown, Spare: []string{"new"},
		Forecasts: []api.Forecast{{Node: "a", Action: "replace", Seconds: 60}}}
	if step := scheduled.ChooseNextStep(); step.Command != "" || !strings.Contains(step.Text, "automatically in 1m") {
		t.Errorf("a node that will be replaced automatically has the step %+v", step)
	}
	if step := (&Situation{FaultTolerance: healthy, LacksNodes: true}).ChooseNextStep(); step != nil {
		t.Errorf("a small, healthy cluster has the step %+v", step)
	}
}

func TestStepListsNodesByNameAndCoversAPartition(t *testing.T) {
	s := Situation{FaultTolerance: threeNodes("b", "c"), Names: map[string]string{"b": "db3", "c": "db2"}}
	if step := s.ChooseNextStep(); step.Action != "start c, b, or check the network if they are running" {
		t.Errorf("got %+v", step)
	}
}

// The operator has just started a node on that host, so the step must not tell them to start one.
func TestStepAfterNodeReturnsEmpty(t *testing.T) {
	names := map[string]string{"a": "db1", "earlier": "db2", "old": "db2", "new": "db2", "other": "db4"}
	const replace = "unkai replace old new --disk-lost"
	for _, tc := range []struct {
		name             string
		down, unattached []string
		forecasts        []api.Forecast
		command, text    string
	}{
		{name: "one node is down", down: []string{"old"}, command: replace, text: "db2 is empty"},
		{name: "another node is down too", down: []string{"a", "old"}, command: replace},
		{name: "it returns twice", down: []string{"earlier", "old"}, unattached: []string{"earlier"}, command: replace},
		{name: "it was a spare", down: []string{"old"}, unattached: []string{"old"}, command: "unkai detach old"},
		{
			name: "a replacement is scheduled", down: []string{"old"}, command: replace, text: "automatically in 1m",
			forecasts: []api.Forecast{{Node: "old", Action: "replace", Seconds: 60}},
		},
	} {
		s := Situation{
			FaultTolerance: &api.FaultTolerance{Unreachable: tc.down},
			Spare:          []string{"other", "new"},
			Unattached:     tc.unattached,
			Forecasts:      tc.forecasts,
			Names:          names,
		}
		if step := s.ChooseNextStep(); step.Command != tc.command || !strings.Contains(step.Text, tc.text) {
			t.Errorf("%s: got %+v", tc.name, step)
		}
	}
}
