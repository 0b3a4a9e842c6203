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
	gateway := m.addMachine()
	gateway.disk = NoDisk
	for _, latency := range []Millis{10, 100} {
		m.setDisks(latency)
		m.entries = nil
		m.run(20_000)
		m.entries = []*machine{gateway}
		m.run(200)
		if got := gateway.EstimateDiskLatency(); got != latency {
			t.Errorf("the estimate is %d ms, want %d", got, latency)
		}
	}
}

// A commit can span several pauses of a CPU quota, so it can be far later than a timer. If all commits are late for
// long, the disks are slow too.
func TestDiskEstimateRisesSlowlyDuringCPUShortage(t *testing.T) {
	m := newModel(3)
	node := m.machines[0]
	for _, each := range m.machines {
		each.conditions = conditions{lag: 30, disk: 300}
	}
	m.run(2000)
	if got := node.EstimateDiskLatency(); got > 40 {
		t.Errorf("after two seconds, the estimate is %d ms, want at most 40", got)
	}
	m.run(25_000)
	if got := node.EstimateDiskLatency(); got < 180 {
		t.Errorf("after a lasting delay, the estimate is %d ms, want at least 180", got)
	}
}

func TestNodeThatStartsDuringCPUShortageAllowsForSlowDisks(t *testing.T) {
	m := newModel(3)
	node := m.machines[0]
	node.lag = 30
	m.startProcess(1)
	m.run(modelStep) // It has not timed a commit yet
	m.setDisks(300)
	m.run(500)
	if got := node.EstimateDiskLatency(); got < 180 {
		t.Errorf("the estimate is %d ms, want at least 180", got)
	}
}
