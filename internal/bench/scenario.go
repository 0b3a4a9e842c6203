package bench

import (
	"fmt"
	"strings"
)

// Scenario is a load under which servers are compared, with what the ratios
// should be.
type Scenario struct {
	Name        string
	Connections int
	Pipeline    int
	ReadPercent float64
	Targets     map[string]Target // by the name of the contestant
}

// Target bounds ratios to the baseline; 0 is no bound.
type Target struct {
	MinThroughput float64 // at least
	MaxP99        float64 // at most
	MaxCPU        float64 // the server's, at most
}

// Scenarios are those for which Unkai has targets.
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

// FindScenarios returns those with the given names, all if there are none.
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
next:
	for _, name := range names {
		for _, s := range all {
			if s.Name == name {
				found = append(found, s)
				continue next
			}
		}
		return nil, fmt.Errorf("unknown scenario %q: choose from %s", name, strings.Join(known, ", "))
	}
	return found, nil
}

// describe says what the scenario does.
func (s Scenario) describe() string {
	return fmt.Sprintf("%s: %d connections, %d pipelined, %g %% sets", s.Name, s.Connections, s.Pipeline, 100-s.ReadPercent)
}
