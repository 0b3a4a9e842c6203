package slowness

import "testing"

func (m *model) setDisks(latency Millis) {
	for _, each := range m.machines[:len(m.members)] {
		each.disk = latency
	}
}

// When a CPU quota starts to pause the nodes, their commits are late before their timers are.
func TestDiskEstimateFollowsOnlyLastingRise(t *testing.T) {
	m := newModel(3)
	node := m.machines[0]
	m.setDisks(100)
	m.run(500)
	if got := node.EstimateDiskLatency(); got > 30 {
		t.Errorf("after half a second, the estimate is %d ms, want at most 30", got)
	}
	m.run(2500)
	if got := node.EstimateDiskLatency(); got != 100 {
		t.Errorf("after three seconds, the estimate is %d ms, want 100", got)
	}
	m.setDisks(0)
	m.run(3000)
	if got := node.EstimateDiskLatency(); got != 0 {
		t.Errorf("after the disks have recovered, the estimate is %d ms, want 0", got)
	}
}

// A new or idle gateway knows no disk latency. That is no evidence of fast disks.
func TestGatewayAllowsForSlowDisksAtOnce(t *testing.T) {
	m := newModel(3)
	m.setDisks(100)
	gateway := m.addMachine()
	gateway.disk = NoDisk
	for range 2 {
		m.entries = nil
		m.run(20_000)
		m.entries = []*machine{gateway}
		m.run(200)
		if got := gateway.EstimateDiskLatency(); got != 100 {
			t.Errorf("the estimate is %d ms, want 100", got)
		}
	}
}

// A commit can span several pauses of a CPU quota, so it can be far later than a timer.
func TestCPUShortageDoesNotRaiseDiskEstimate(t *testing.T) {
	for _, usual := range []Millis{1, 100} {
		m := newModel(3)
		m.setDisks(usual)
		m.run(10_000)
		for _, each := range m.machines {
			each.conditions = conditions{lag: 30, disk: usual + 300}
		}
		m.run(10_000)
		if got := m.machines[0].EstimateDiskLatency(); got < usual || got > 2*usual {
			t.Errorf("the estimate for disks of %d ms is %d ms", usual, got)
		}
	}
}
