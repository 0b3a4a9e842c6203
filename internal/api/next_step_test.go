package api

import (
	"strings"
	"testing"
)

func TestChooseNextStep(t *testing.T) {
	healthy, oneDown := new(FaultTolerance), &FaultTolerance{Unreachable: []string{"a"}}
	for want, s := range map[string]Situation{
		"unkai recover": {FaultTolerance: &FaultTolerance{Unavailable: 3, LostBuckets: 3}},
		"unkai recover --lost a,retired": {DataLoss: new(DataLoss), FaultTolerance: &FaultTolerance{
			Unavailable:    1,
			Unreachable:    []string{"a", "b"},
			Damaged:        []DamagedNode{{Node: "b"}},
			HandoffPending: []string{"retired"},
		}},
		"unkai replace a new": {FaultTolerance: oneDown, Spare: []string{"new"}, DataLoss: new(DataLoss)},
		"unkai detach a":      {FaultTolerance: oneDown},
		"":                    {FaultTolerance: oneDown, LacksNodes: true},
		MergeBackupCommand:    {FaultTolerance: healthy, DataLoss: new(DataLoss)},
		AcknowledgeCommand:    {FaultTolerance: healthy, DataLoss: &DataLoss{BackupMerged: true}},
		"unkai attach new":    {FaultTolerance: healthy, HasShrunk: true, LacksNodes: true, Spare: []string{"new"}},
	} {
		if step := s.ChooseNextStep(); step == nil || step.Command != want {
			t.Errorf("got %+v, want the command %q", step, want)
		}
	}
	blocked := Situation{FaultTolerance: &FaultTolerance{UnderReplicated: &UnderReplication{Remedy: "wait"}}, Forecasts: []Forecast{{BlockedReason: "no space"}}}
	if step := blocked.ChooseNextStep(); !strings.Contains(step.Text, "no space") {
		t.Errorf("a node that cannot be refilled has the step %+v", step)
	}
	blocked.ReplacedStores = []string{"store/damaged-1"}
	if step := blocked.ChooseNextStep(); !strings.Contains(step.Text, "move store/damaged-1") {
		t.Errorf("a node whose kept store blocks its refill has the step %+v", step)
	}
	scheduled := Situation{FaultTolerance: oneDown, Spare: []string{"new"}, Forecasts: []Forecast{{Node: "a", Action: "replace", Seconds: 60}}}
	if step := scheduled.ChooseNextStep(); step.Command != "" || !strings.Contains(step.Text, "automatically in 1m") {
		t.Errorf("a node that will be replaced automatically has the step %+v", step)
	}
	if step := (&Situation{FaultTolerance: healthy, LacksNodes: true}).ChooseNextStep(); step != nil {
		t.Errorf("a small, healthy cluster has the step %+v", step)
	}
}
