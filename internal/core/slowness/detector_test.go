package slowness

import (
	"fmt"
	"slices"
	"testing"

	"unkai"
)

// machine is a node of a model cluster, in which probes take the sum of both nodes' delays.
type machine struct {
	*Detector
	disk, link, lag Millis
	distance        Millis
	isDisconnected  bool
}

type model struct {
	now       Millis
	machines  []*machine
	responses map[Millis][]func()
	probes    int
}

const modelStep = 50

func newModel(nodes int) *model {
	m := &model{responses: map[Millis][]func(){}}
	for i := range nodes {
		m.machines = append(m.machines, &machine{Detector: NewDetector(unkai.NodeID(i + 1))})
	}
	m.run(1000)
	return m
}

func (m *model) run(d Millis) {
	for end := m.now + d; m.now < end; m.now += modelStep {
		for _, from := range m.machines {
			m.step(from)
		}
		for _, respond := range m.responses[m.now] {
			respond()
		}
	}
}

func (m *model) step(from *machine) {
	in := Input{Now: m.now, Disk: from.disk, Lag: from.lag}
	latencyTo := func(to *machine) Millis { return from.link + to.link + from.lag + to.lag + from.distance + to.distance }
	for _, to := range m.machines {
		if to == from {
			continue
		}
		if from.isDisconnected || to.isDisconnected {
			in.Peers = append(in.Peers, Peer{ID: to.self, RoundTrip: -1, SameZone: from.distance+to.distance == 0})
			continue
		}
		distance := from.distance + to.distance
		in.Peers = append(in.Peers, Peer{ID: to.self, BootID: 1, RoundTrip: latencyTo(to), SameZone: distance == 0})
		if latencyTo(to)+to.disk > MinDelay {
			from.Suspect(m.now, to.self)
		}
	}
	for _, id := range from.Step(in).Probes {
		m.probes++
		to := m.machines[id-1]
		latency := latencyTo(to)
		at := m.now + latency/modelStep*modelStep
		m.responses[at] = append(m.responses[at], func() {
			to.RecordReport(at, from.self, from.ReportFor(id))
			from.RecordResponse(at, id, latency)
			from.RecordReport(at, id, to.ReportFor(from.self))
		})
	}
}

func expectFindings(t *testing.T, observers []*machine, want ...Finding) {
	t.Helper()
	for _, o := range observers {
		if got := o.Findings(); !slices.Equal(got, want) {
			t.Errorf("node %v finds %+v, want %+v", o.self, got, want)
		}
	}
}

func TestAllNodesAgreeOnSlowNode(t *testing.T) {
	for name, c := range map[string]struct {
		fault machine
		want  Verdict
	}{
		"slow disk":   {machine{disk: 200}, Verdict{Cause: Disk}},
		"milder disk": {machine{disk: 30}, Verdict{Cause: Disk}},
		"hung disk":   {machine{disk: 5000}, Verdict{Disk, true}},
		"cpu":         {machine{lag: 100}, Verdict{Cause: CPU}},
		"link":        {machine{link: 100}, Verdict{Cause: Link}},
	} {
		for _, nodes := range []int{3, 12} {
			t.Run(fmt.Sprint(name, nodes), func(t *testing.T) {
				m := newModel(nodes)
				slow := m.machines[0]
				slow.disk, slow.link, slow.lag = c.fault.disk, c.fault.link, c.fault.lag
				for range 10 {
					m.run(1000)
					expectFindings(t, m.machines, Finding{Node: 1, Verdict: c.want})
				}
				*slow = machine{Detector: slow.Detector}
				m.run(20_000)
				expectFindings(t, m.machines)
				m.probes = 0
				if m.run(10_000); m.probes > 0 {
					t.Errorf("a healthy cluster sent %d probes", m.probes)
				}
			})
		}
	}
}

func TestNoNodeIsSlowWithoutFasterMajority(t *testing.T) {
	for name, apply := range map[string]func(a, b, c *machine){
		"all disks":    func(a, b, c *machine) { a.disk, b.disk, c.disk = 300, 200, 150 },
		"most disks":   func(a, b, _ *machine) { a.disk, b.disk = 200, 200 },
		"all cpus":     func(a, b, c *machine) { a.lag, b.lag, c.lag = 100, 100, 100 },
		"only disk":    func(a, b, c *machine) { a.disk, b.disk, c.disk = 40, NoDisk, NoDisk },
		"distant zone": func(a, _, _ *machine) { a.distance = 250 },
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(3)
			apply(m.machines[0], m.machines[1], m.machines[2])
			for range 200 {
				m.run(modelStep)
				expectFindings(t, m.machines)
			}
		})
	}
}

func TestOnlyRepeatedHiccupsMakeNodeSlow(t *testing.T) {
	m := newModel(3)
	hiccup := func() {
		m.machines[0].disk = 300
		m.run(300)
		m.machines[0].disk = 0
		m.run(700)
	}
	hiccup()
	expectFindings(t, m.machines)
	hiccup()
	hiccup()
	expectFindings(t, m.machines, Finding{Node: 1, Verdict: Verdict{Cause: Disk}})
}

func TestNodeThatReachesNoPeerBlamesItself(t *testing.T) {
	m := newModel(3)
	m.machines[0].link = 1 << 30
	m.run(3000)
	expectFindings(t, m.machines, Finding{Node: 1, Verdict: Verdict{Link, true}})
}

// A node with very little CPU time loses its connections, even before its first verdict.
func TestLateNodeReturnsSlow(t *testing.T) {
	for name, c := range map[string]struct {
		lateFor  Millis
		awayFor  Millis
		distance Millis
		isSlow   bool
	}{
		"before a verdict": {300, 1300, 0, true},
		"after a verdict":  {3000, 4000, 0, true},
		"never late":       {0, 1300, 0, false},
		"long outage":      {3000, 11_000, 0, false},
		"other zone":       {3000, 4000, 10, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(3)
			first, others := m.machines[0], m.machines[1:]
			first.lag = 100
			first.distance = c.distance
			m.run(c.lateFor)
			first.isDisconnected = true
			m.run(c.awayFor)
			expectFindings(t, others) // It is reported as down
			if absentees := others[0].Absentees(); slices.Equal(absentees, []unkai.NodeID{1}) != c.isSlow {
				t.Errorf("the absentees are %v", absentees)
			}
			away := Input{Now: m.now, Peers: []Peer{{ID: 1}, {ID: 3, BootID: 1}}}
			if c.isSlow && !others[0].Step(away).IsUrgent {
				t.Error("the next step may follow too late")
			}
			first.isDisconnected = false
			m.run(modelStep)
			for i := 0; i == 0 || c.isSlow && i < 40; i++ {
				if findings := others[0].Findings(); (len(findings) == 1) != c.isSlow {
					t.Fatalf("step %d after the return finds %+v", i, findings)
				}
				m.run(modelStep)
			}
			first.lag = 0
			m.run(20_000)
			expectFindings(t, m.machines)
		})
	}
}

func TestReportOfUnreachableNodeExpires(t *testing.T) {
	m := newModel(3)
	accuser, accused := m.machines[0], m.machines[1]
	accuser.isDisconnected = true
	m.run(3000)
	accused.RecordReport(m.now, accuser.self, Report{Receiver: Verdict{Cause: Link}}) // On the sender's connection
	if m.run(3000); accused.IsAvoided() {
		t.Error("the node is still avoided")
	}
}

func FuzzReport(f *testing.F) {
	f.Add(Report{Disk: 7, Starved: true, Self: Verdict{Disk, true}, Suspect: 3, Load: Load{Failing: true}}.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := DecodeReport(b)
		if err != nil {
			return
		}
		if again, err := DecodeReport(r.AppendTo(nil)); err != nil || again != r {
			t.Errorf("%+v became %+v, %v", r, again, err)
		}
	})
}
