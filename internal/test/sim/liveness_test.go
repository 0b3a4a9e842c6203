package sim_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/test/sim"
)

// Clients of the healthy nodes do not notice one slow node.
func TestSlowNode(t *testing.T) {
	skipUnlessRepeatable(t)
	const delay = 300 * time.Millisecond
	hungDisk := sim.SlowFault{Kind: sim.SlowDisk, Delay: time.Hour}
	slowDisk := sim.SlowFault{Kind: sim.SlowDisk, Delay: delay}
	slowCPU := sim.SlowFault{Kind: sim.SlowCPU, Delay: delay}
	for _, c := range []struct {
		name string
		sim.SlowNode
	}{
		{"hung disk", sim.SlowNode{SlowFault: hungDisk}},
		{"hung disk and slow link", sim.SlowNode{SlowFault: hungDisk, Second: sim.SlowFault{Kind: sim.SlowInbound, Delay: delay / 6}}},
		{"slow disk", sim.SlowNode{SlowFault: slowDisk}},
		{"intermittent disk", sim.SlowNode{Kind: sim.SlowDisk, Delay: time.Hour, Intermittent: true}},
		{"cpu", sim.SlowNode{SlowFault: slowCPU}},
		{"inbound", sim.SlowNode{Kind: sim.SlowInbound, Delay: delay}},
		{"intermittent outbound", sim.SlowNode{Kind: sim.SlowOutbound, Delay: delay, Intermittent: true}},
		{"large packets", sim.SlowNode{Kind: sim.NoLargePackets, Delay: delay}},
		{"replace a hung disk", sim.SlowNode{SlowFault: hungDisk, Replace: true}},
		{"replace a slow cpu", sim.SlowNode{SlowFault: slowCPU, Replace: true}},
		{"all disks", sim.SlowNode{Kind: sim.SlowDisk, Delay: delay / 3, Everywhere: true}},
		{"distant zones", sim.SlowNode{Everywhere: true}},
	} {
		for _, s := range pickSeeds(1, 2) {
			t.Run(fmt.Sprint(c.name, " ", s), func(t *testing.T) {
				cfg := sim.Config{Seed: s, Nodes: 3 + 2*int(1-s%2), MaxNodes: 6, EventualW: 2, Network: &sim.NetworkFaults{}, SlowNode: &c.SlowNode}
				if c.Kind == "" {
					cfg.Zones = 3
					cfg.Distances = sim.ThreeSites()
				}
				checkResult(t, run(t, cfg), s)
			})
		}
	}
}
