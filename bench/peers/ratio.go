package main

import (
	"math"
	"slices"
)

// report holds all results of one run.
type report struct {
	Command               string
	Disk                  string
	LoadBefore, LoadAfter string
	Systems               []systemInfo
	Missing               []missingSystem
	Measured              []roundResult
	Ratios                []ratio
}

type systemInfo struct{ Name, Version, Writes, Reads string }

type missingSystem struct{ Name, Why, Get string }

// ratio summarizes Unkai's throughput relative to a peer's in the same round.
type ratio struct {
	What, Peer       string
	Median, Min, Max float64
	Target           float64 `json:",omitempty"`
	CPU              float64 // Median ratio of server CPU time per operation
}

// targets holds Unkai's minimum throughput ratio by phase and peer.
var targets = map[[2]string]float64{
	{"reads", "etcd"}: 4, {"writes", "etcd"}: 3,
	{"reads", "nats"}: 1.5, {"writes", "nats"}: 1.8,
	{"reads", "valkey"}: 0.7, {"writes", "valkey"}: 0.7,
}

var phases = []struct {
	name   string
	result func(m roundResult) loadResult
}{
	{"reads", func(m roundResult) loadResult { return m.Reads }},
	{"writes", func(m roundResult) loadResult { return m.Writes }},
	{"cas", func(m roundResult) loadResult { return m.Cas }},
	{"cas apart", func(m roundResult) loadResult { return m.Apart }},
}

func (r *report) computeRatios() {
	for _, ph := range phases {
		for _, s := range r.Systems {
			var ratios, cpu []float64
			for _, unkaiRound := range r.Measured {
				for _, peerRound := range r.Measured {
					if unkaiRound.System == "unkai" && s.Name != "unkai" && peerRound.System == s.Name && unkaiRound.Round == peerRound.Round {
						unkaiLoad, peerLoad := ph.result(unkaiRound), ph.result(peerRound)
						ratios, cpu = append(ratios, unkaiLoad.PerSecond/peerLoad.PerSecond), append(cpu, unkaiLoad.ServerCPU/peerLoad.ServerCPU)
					}
				}
			}
			if len(ratios) > 0 {
				r.Ratios = append(r.Ratios, ratio{
					What: ph.name, Peer: s.Name, Median: median(ratios), Min: slices.Min(ratios), Max: slices.Max(ratios), CPU: median(cpu),
					Target: targets[[2]string{ph.name, s.Name}],
				})
			}
		}
	}
}

// median sorts samples in place.
func median(samples []float64) float64 {
	if len(samples) == 0 {
		return math.NaN()
	}
	slices.Sort(samples)
	half := len(samples) / 2
	if len(samples)%2 == 1 {
		return samples[half]
	}
	return (samples[half-1] + samples[half]) / 2
}
