package main

import (
	"slices"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/internal/base/sample"
)

// report holds all results of one run.
// LoadAfter is the machine's load average after the last round.
type report struct {
	harness.Conditions
	LoadAfter string
	Systems   []systemInfo
	Missing   []missingSystem
	Measured  []roundResult
	Ratios    []ratio
}

// systemInfo describes a measured system. Writes and Reads state its durability and consistency guarantees.
type systemInfo struct{ Name, Version, Writes, Reads string }

// missingSystem describes a system that is unavailable. Get is the command that installs it.
type missingSystem struct{ Name, Why, Get string }

// ratio summarizes Unkai's throughput relative to a peer's in the same round.
type ratio struct {
	What, Peer       string
	Median, Min, Max float64
	Target           float64 `json:",omitempty"`
	CPU              float64 // Median ratio of server CPU time per operation
}

// targets holds Unkai's minimum throughput ratio by phase and peer.
// printPhase compares each with the ratio of the median throughputs, not with ratio.Median. It only logs a miss.
var targets = map[[2]string]float64{
	{"reads", "etcd"}: 4, {"writes", "etcd"}: 3,
	{"reads", "nats"}: 1.5, {"writes", "nats"}: 1.8,
	{"reads", "valkey"}: 0.7, {"writes", "valkey"}: 0.7,
}

func perSecond(l loadResult) float64 { return l.PerSecond }

func serverCPU(l loadResult) float64 { return l.ServerCPU }

func (r *report) roundsOf(name string) []roundResult {
	return slices.DeleteFunc(slices.Clone(r.Measured), func(m roundResult) bool { return m.System != name })
}

// collect returns one metric of a system in each round of a phase.
func (r *report) collect(name string, ph phase, metric func(loadResult) float64) sample.Values {
	return aggregate.Collect(r.roundsOf(name), func(m roundResult) float64 { return metric(*ph.result(&m)) })
}

func (r *report) computeRatios() {
	for _, ph := range phases {
		for _, s := range r.Systems {
			if s.Name == "unkai" || len(r.roundsOf("unkai")) == 0 {
				continue
			}
			if rates := r.collect("unkai", ph, perSecond).Divide(r.collect(s.Name, ph, perSecond)); len(rates) > 0 {
				r.Ratios = append(r.Ratios, ratio{
					What:   ph.name,
					Peer:   s.Name,
					Median: rates.Median(),
					Min:    slices.Min(rates),
					Max:    slices.Max(rates),
					CPU:    r.collect("unkai", ph, serverCPU).Divide(r.collect(s.Name, ph, serverCPU)).Median(),
					Target: targets[[2]string{ph.name, s.Name}],
				})
			}
		}
	}
}
