package bench

import (
	"fmt"
	"slices"
	"strings"
)

// Scenario is a load pattern for a comparison, with its performance targets.
type Scenario struct {
	Name        string
	Connections int
	Pipeline    int
	ReadPercent float64
	Targets     map[string]Target // Keyed by ServerSpec.Name
}

// Target bounds the ratios to the baseline. A zero field sets no bound.
type Target struct {
	MinThroughput float64
	MaxP99        float64
	MaxCPU        float64 // Server CPU time per operation
}

// Scenarios returns the scenarios for which Unkai has performance targets.
func Scenarios() []Scenario {
	return []Scenario{
		{Name: "unpipelined", Connections: 64, Pipeline: 1, ReadPercent: 90, Targets: map[string]Target{
			"memory": {MinThroughput: 0.95, MaxP99: 1, MaxCPU: 1.1},
			"disk":   {MinThroughput: 0.85, MaxP99: 1.3},
		}},
		{Name: "pipelined", Connections: 64, Pipeline: 16, ReadPercent: 90, Targets: map[string]Target{
			"memory": {MinThroughput: 3.5},
			"disk":   {MinThroughput: 2},
		}},
		{Name: "sets", Connections: 256, Pipeline: 1, ReadPercent: 0, Targets: map[string]Target{
			"memory": {MinThroughput: 0.95},
			"disk":   {MinThroughput: 0.6},
		}},
	}
}

// FindScenarios returns the named scenarios, or all of them if names is empty.
func FindScenarios(names []string) ([]Scenario, error) {
	all := Scenarios()
	if len(names) == 0 {
		return all, nil
	}
	var found []Scenario
	var known []string
	for _, s := range all {
		known = append(known, s.Name)
	}
	for _, name := range names {
		i := slices.Index(known, name)
		if i < 0 {
			return nil, fmt.Errorf("unknown scenario %q: choose from %s", name, strings.Join(known, ", "))
		}
		found = append(found, all[i])
	}
	return found, nil
}

func (s Scenario) summary() string {
	return fmt.Sprintf("%s: %d connections, %d pipelined, %g %% sets",
		s.Name, s.Connections, s.Pipeline, 100-s.ReadPercent)
}
