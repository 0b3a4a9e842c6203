package slowness

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

func expectFindings(t *testing.T, observers []*machine, want ...Finding) {
	t.Helper()
	for _, o := range observers {
		got := o.Findings()
		slices.SortFunc(got, func(a, b Finding) int { return cmp.Compare(a.Node, b.Node) })
		if !slices.Equal(got, want) {
			t.Fatalf("node %v finds %+v, want %+v", o.self, got, want)
		}
	}
}

func TestAllNodesAgreeOnSlowNode(t *testing.T) {
	for name, c := range map[string]struct {
		fault conditions
		want  Verdict
	}{
		"slow disk":   {conditions{disk: 200}, Verdict{Cause: Disk}},
		"milder disk": {conditions{disk: 30}, Verdict{Cause: Disk}},
		"hung disk":   {conditions{disk: 5000}, Verdict{Disk, true}},
		"cpu":         {conditions{lag: 100}, Verdict{Cause: CPU}},
		"link":        {conditions{link: 100}, Verdict{Cause: Link}},
	} {
		for _, nodes := range []int{3, 12, 64} {
			t.Run(fmt.Sprint(name, nodes), func(t *testing.T) {
				m := newModel(nodes)
				slow := m.machines[0]
				slow.conditions = c.fault
				for range 10 {
					m.run(1000)
					expectFindings(t, m.machines, Finding{Node: 1, Verdict: c.want})
				}
				slow.conditions = conditions{}
				m.run(20_000)
				expectFindings(t, m.machines)
				m.expectIdle(t)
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

func TestSharedDiskStallCountsAfterRequestTimeout(t *testing.T) {
	for _, timeout := range []Millis{2000, 10_000} {
		m := newModel(3)
		m.timeout = timeout
		for delay := Millis(0); delay < timeout+200; delay += modelStep {
			for _, each := range m.machines {
				each.disk = delay
			}
			if m.run(modelStep); delay < timeout-200 {
				expectFindings(t, m.machines)
			}
		}
		if got := m.machines[0].Findings(); len(got) != 3 || !got[0].Stalled {
			t.Errorf("after a stall of %d ms, the findings are %+v", timeout, got)
		}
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
	expectFindings(t, m.machines, Finding{Node: 1, Cause: Disk})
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
			if absentees := others[0].Absentees(); slices.Equal(absentees, []kv.NodeID{1}) != c.isSlow {
				t.Errorf("the absentees are %v", absentees)
			}
			if c.isSlow && !others[0].isUrgent {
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

func TestReportOfRelease050(t *testing.T) {
	padded := append([]byte{0b10, byte(Disk), 0, 7, 0, 0, 0, 0, 0, 0, 0, 100}, make([]byte, 1588)...)
	want := Report{Self: Verdict{Disk, true}, Suspect: 7, Disk: 50}
	if encoded := want.AppendTo(nil); !slices.Equal(encoded, padded[:len(encoded)]) {
		t.Errorf("the encoding is %v", encoded)
	}
	r, err := DecodeReport(padded)
	if err != nil {
		t.Fatal(err)
	}
	m := newModel(3)
	m.machines[0].RecordReport(m.now, 2, r)
	expectFindings(t, m.machines[:1], Finding{Node: 2, Verdict: want.Self})
	m.machines[0].RecordReport(m.now, 2, Report{})
	expectFindings(t, m.machines[:1])
}

func FuzzReport(f *testing.F) {
	f.Add(Report{Disk: 7, Starved: true, Self: Verdict{Disk, true}, Suspect: 3, Failing: true}.AppendTo(nil))
	f.Add(Report{Queue: 9, Notices: []Notice{{Finding{Node: 2, Verdict: Verdict{CPU, true}}, Version{5, 6}, 700}}}.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := DecodeReport(b)
		if err != nil {
			return
		}
		if again, err := DecodeReport(r.AppendTo(nil)); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("%+v became %+v, %v", r, again, err)
		}
	})
}
