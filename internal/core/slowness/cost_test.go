package slowness

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

const largestCluster = 256

func TestCheckRateIsBounded(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		nodes int
		slow  int
	}{{16, 3}, {largestCluster, 1}, {largestCluster, 80}, {largestCluster, largestCluster}} {
		t.Run(fmt.Sprintf("%d of %d", c.slow, c.nodes), func(t *testing.T) {
			m := newModel(c.nodes)
			for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(c.nodes)[:c.slow] {
				m.machines[i].link = 100 + Millis(i)
			}
			if got := m.measureCost(4, m.run); got.sent > 75 {
				t.Errorf("a node sent %d health checks per second", got.sent)
			}
		})
	}
}

func TestSlowNodeReceivesFewChecks(t *testing.T) {
	testenv.SkipIfShort(t)
	for cause, fault := range map[Cause]conditions{Disk: {disk: 200}, CPU: {lag: 100}, Link: {link: 100}} {
		t.Run(cause.String(), func(t *testing.T) {
			m := newModel(largestCluster)
			m.machines[0].conditions = fault
			m.run(2000)
			if got := m.measureCost(6, m.run); got.received > 40 {
				t.Errorf("a node received %d health checks per second", got.received)
			}
			expectFindings(t, m.machines, Finding{Node: 1, Cause: cause})
		})
	}
}

func TestStepDoesNotVisitAllMembers(t *testing.T) {
	small, large := newModel(8), newModel(largestCluster)
	if want, got := small.measureCost(1, small.run), large.measureCost(1, large.run); got != want {
		t.Errorf("a node of a large cluster costs %+v, and one of a small cluster %+v", got, want)
	}
}

// Only a gateway has clients, so the nodes depend on its hints and on notices.
func TestNoticesReachAllProcesses(t *testing.T) {
	testenv.SkipIfShort(t)
	m := newModel(largestCluster)
	m.entries = []*machine{m.addMachine()}
	m.machines[9].disk = 200
	m.machines[99].link = 100
	m.machines[199].load.Overloaded = true
	for range 8 {
		m.run(1200)
		expectFindings(t, m.machines,
			Finding{Node: 10, Cause: Disk},
			Finding{Node: 100, Cause: Link},
			Finding{Node: 200, Overloaded: true})
	}
	m.entries = nil
	m.machines[9].isDisconnected = true // Its notice must expire
	m.machines[9].disk = 0
	m.machines[99].link = 0
	m.machines[199].load = Load{}
	m.run(22_000)
	expectFindings(t, m.machines)
	m.expectIdle(t)
}

func TestSlowNodeDisplacesOverloadNotice(t *testing.T) {
	m := newModel(140)
	m.entries = nil
	for _, each := range m.machines[1:] {
		each.load.Overloaded = true
	}
	m.run(500)
	m.machines[0].disk = 200
	m.run(1000)
	for _, each := range m.machines {
		if f := each.Findings(); len(f) > 129 || !slices.ContainsFunc(f, Finding.IsSlow) {
			t.Fatalf("node %v has %d findings: %v", each.self, len(f), f)
		}
	}
}

// The delays of a CPU shortage vary widely between nodes and steps.
func TestCPUShortageMarksNoNode(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, nodes := range []int{3, 112} {
		for _, meanLag := range []float64{40, 300, 2000} {
			t.Run(fmt.Sprintf("%d nodes lag %v ms", nodes, meanLag), func(t *testing.T) {
				m := newModel(nodes)
				r := rand.New(rand.NewPCG(1, 2))
				got := m.measureCost(20, func(d Millis) {
					for range d / modelStep {
						for _, each := range m.machines {
							each.lag = Millis(r.ExpFloat64() * meanLag)
							each.disk = Millis(r.ExpFloat64() * meanLag)
						}
						m.runHealthy(t, modelStep)
					}
				})
				if got.sent > 5 {
					t.Errorf("a node sent %d health checks per second", got.sent)
				}
				for _, each := range m.machines {
					each.conditions = conditions{}
				}
				m.runHealthy(t, 1000+5*Millis(meanLag)) // The last responses arrive
				m.expectIdle(t)
			})
		}
	}
}

func TestOwnQueueIsNoLinkDelay(t *testing.T) {
	for _, queue := range []Millis{30, 100, 600} {
		t.Run(fmt.Sprint(queue), func(t *testing.T) {
			m := newModel(3)
			busy := m.machines[0]
			busy.queue = queue / 4
			m.runHealthy(t, 1000)
			busy.queue = queue
			m.runHealthy(t, 10_000)
		})
	}
}

// On a crowded machine, the node with the most work also waits longest for a CPU.
func TestNodeWithMostCPUTimeIsNotSlow(t *testing.T) {
	m := newModel(3)
	m.machines[0].conditions = conditions{lag: 60, queue: 21}
	m.machines[1].conditions = conditions{lag: 2, queue: 3}
	m.machines[2].conditions = conditions{lag: 2, queue: 3}
	m.runHealthy(t, 10_000)
}

func TestBusyNodeCanHaveSlowLink(t *testing.T) {
	m := newModel(3)
	m.machines[0].conditions = conditions{queue: 30, link: 200}
	m.run(1500)
	expectFindings(t, m.machines, Finding{Node: 1, Cause: Link, Overloaded: true})
}

func TestSlowNodeIsBusyOnlyWhileItRespondsAndWaitsForItsOwnWork(t *testing.T) {
	for name, c := range map[string]struct {
		conditions
		want []kv.NodeID
	}{
		"backlog":   {conditions{queue: 30, link: 400}, []kv.NodeID{1}},
		"slow link": {conditions{link: 400}, nil},
		"starved":   {conditions{lag: 100}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(3)
			subject, observer := m.machines[0], m.machines[1]
			subject.conditions = c.conditions
			m.run(2000)
			if findings := observer.Findings(); len(findings) != 1 {
				t.Fatalf("got %+v, want one slow node", findings)
			}
			if got := observer.BusyPeers(); !slices.Equal(got, c.want) {
				t.Errorf("the busy peers are %v, want %v", got, c.want)
			}
			subject.isDisconnected = true
			m.run(1000)
			if got := observer.BusyPeers(); got != nil {
				t.Errorf("after a disconnect, the busy peers are %v", got)
			}
		})
	}
}

// The next coordinator needs its permits at any time during the verdict, so the busy state must have no gaps.
func TestNodeWithBacklogStaysBusy(t *testing.T) {
	for name, c := range map[string]conditions{
		"short wait":   {queue: 18, link: 400},
		"late reports": {queue: 30, link: 850}, // It is almost stalled
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(3)
			subject, observer := m.machines[0], m.machines[1]
			subject.conditions = conditions{queue: 30, link: 200}
			m.run(3000)
			subject.conditions = c
			for step := range 100 {
				m.run(50)
				if findings := observer.Findings(); len(findings) != 1 {
					t.Fatalf("step %d: got %+v, want one slow node", step, findings)
				}
				if got := observer.BusyPeers(); !slices.Equal(got, []kv.NodeID{1}) {
					t.Fatalf("step %d: the busy peers are %v", step, got)
				}
			}
		})
	}
}

// Coordinators stop waiting for a busy node once it is stalled.
func TestFrozenBusyNodeIsSoonStalled(t *testing.T) {
	m := newModel(3)
	subject, observer := m.machines[0], m.machines[1]
	subject.conditions = conditions{queue: 30}
	m.runHealthy(t, 2000)
	subject.link = 60_000
	m.run(stallDelay + 300)
	if findings := observer.Findings(); len(findings) != 1 || !findings[0].Stalled {
		t.Errorf("got %+v, want one stalled node", findings)
	}
	m.run(reportLifetime - stallDelay)
	if got := observer.BusyPeers(); got != nil {
		t.Errorf("after the last report has expired, the busy peers are %v", got)
	}
}

func TestRestartMakesNoNodeSlow(t *testing.T) {
	m := newModel(3)
	restarted := m.machines[0]
	for range 2 {
		restarted.conditions = conditions{link: 700, isInactive: true}
		m.runHealthy(t, 1000)
		restarted.isDisconnected = true
		m.runHealthy(t, 200)
		if absentees := m.machines[1].Absentees(); absentees != nil {
			t.Errorf("the absentees are %v", absentees)
		}
		m.startProcess(1)
		restarted.isDisconnected = false
		m.runHealthy(t, 3000)
		restarted.conditions = conditions{}
		m.runHealthy(t, 1000)
	}
}

func TestRestartEndsVerdict(t *testing.T) {
	m := newModel(64)
	m.machines[0].lag = 100
	m.run(2000)
	m.machines[0].lag = 0
	m.startProcess(1)
	m.runHealthy(t, 2000)
}
