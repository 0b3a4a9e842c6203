package slowness

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// conditions holds the delays of a machine. The zero value is healthy.
type conditions struct {
	disk           Millis
	link           Millis
	lag            Millis // The process gets no CPU
	queue          Millis // The process runs its own work
	distance       Millis
	load           Load
	isDisconnected bool
	isInactive     bool
}

// detector adds a level of embedding, so that the fields of conditions take precedence.
type detector struct{ *Detector }

// machine is a process of a model cluster, in which health checks take the sum of both processes' delays.
type machine struct {
	detector
	conditions
	bootID   uint64
	isUrgent bool
	cost
}

// cost counts the work of a machine.
type cost struct {
	sent     int
	received int
	lookups  int
}

// model is a cluster in virtual time.
type model struct {
	now       Millis
	timeout   Millis
	machines  []*machine // The members, then the gateways
	members   []kv.NodeID
	entries   []*machine // Their clients use all members
	responses map[Millis][]func()
}

const modelStep = 50

func newModel(nodes int) *model {
	m := &model{timeout: 2000, responses: map[Millis][]func(){}}
	for range nodes {
		m.members = append(m.members, m.addMachine().self)
	}
	m.entries = m.machines
	m.run(1000)
	return m
}

func (m *model) addMachine() *machine {
	added := new(machine)
	m.machines = append(m.machines, added)
	m.startProcess(kv.NodeID(len(m.machines)))
	return added
}

func (m *model) startProcess(id kv.NodeID) {
	from := m.machines[id-1]
	from.bootID++
	from.Detector = NewDetector(id, func(id kv.NodeID) Peer { return from.describePeer(m.machines[id-1]) })
}

func (from *machine) describePeer(to *machine) Peer {
	from.lookups++
	distance := from.distance + to.distance
	p := Peer{RoundTrip: distance, SameZone: distance == 0}
	p.Inactive = to.isInactive
	if from.canReach(to) {
		p.BootID = to.bootID
	}
	return p
}

func (from *machine) canReach(to *machine) bool { return !from.isDisconnected && !to.isDisconnected }

func (c *conditions) sumDelays() Millis { return c.link + c.lag + 2*c.queue + c.distance }

func (m *model) run(d Millis) {
	for end := m.now + d; m.now < end; m.now += modelStep {
		for _, from := range m.machines {
			plan := m.stepDetector(from)
			from.isUrgent = plan.IsUrgent
			for _, id := range plan.Checks {
				m.sendCheck(from, m.machines[id-1])
			}
		}
		for _, respond := range m.responses[m.now] {
			respond()
		}
		delete(m.responses, m.now)
	}
}

func (m *model) stepDetector(from *machine) Plan {
	in := Input{
		Now:            m.now,
		RequestTimeout: m.timeout,
		Lag:            from.lag, QueueTime: from.queue, CPUTime: from.queue / 3,
		Disk:     from.disk,
		Load:     from.load,
		Members:  m.members,
		IsActive: slices.Contains(m.entries, from),
	}
	for _, to := range m.machines[:len(m.members)] {
		if latency := from.sumDelays() + to.sumDelays() + to.disk; in.IsActive && latency > MinDelay && to != from && from.canReach(to) {
			in.Late = append(in.Late, LateRequest{to.self, latency})
		}
	}
	return from.Step(in)
}

func (m *model) sendCheck(from, to *machine) {
	from.sent++
	to.received++
	latency := from.sumDelays() + to.sumDelays()
	at := m.now + latency
	step := at / modelStep * modelStep
	m.responses[step] = append(m.responses[step], func() {
		if from.canReach(to) {
			to.RecordReport(at, from.self, from.ReportFor(at, to.self))
			from.RecordResponse(at, to.self, latency)
			from.RecordReport(at, to.self, to.ReportFor(at, from.self))
		}
	})
}

// measureCost runs the model, and returns the highest costs per second of any machine.
func (m *model) measureCost(seconds int, run func(Millis)) (highest cost) {
	for _, each := range m.machines {
		each.cost = cost{}
	}
	run(Millis(seconds) * 1000)
	for _, each := range m.machines {
		highest.sent = max(highest.sent, each.sent/seconds)
		highest.received = max(highest.received, each.received/seconds)
		highest.lookups = max(highest.lookups, each.lookups/seconds)
	}
	return highest
}

func (m *model) expectIdle(t *testing.T) {
	t.Helper()
	if c := m.measureCost(1, m.run); c.sent > 0 {
		t.Errorf("a node of a healthy cluster sent %d health checks in a second", c.sent)
	}
	if slices.ContainsFunc(m.machines, func(each *machine) bool { return each.isUrgent }) {
		t.Error("a node of a healthy cluster still runs frequent steps")
	}
}

// runHealthy runs the model, and fails the test if any process has a finding at any step.
func (m *model) runHealthy(t *testing.T, d Millis) {
	t.Helper()
	for range d / modelStep {
		m.run(modelStep)
		expectFindings(t, m.machines)
	}
}
