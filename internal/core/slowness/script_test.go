package slowness

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/script"
)

// TestScripts runs the scenarios in testdata on the model cluster. Its nodes are numbered from 1, and all have clients.
//
//	cluster NODES         starts a healthy cluster.
//	set NODE,… [KIND=MS]… replaces the delays of some nodes. KIND is disk, link, lag or queue (see conditions).
//	run MS                advances the time, and prints which nodes find which others slow.
//	busy NODE             prints the nodes that find a node busy.
//	aware NODE            prints the nodes that a slow node knows to share its verdict.
func TestScripts(t *testing.T) {
	script.Run(t, func() func(script.Command) string { return new(scriptedModel).execute })
}

type scriptedModel struct{ *model }

func (m *scriptedModel) execute(cmd script.Command) string {
	numbers := cmd.Ints(cmd.Words[0])
	id := kv.NodeID(numbers[0])
	switch cmd.Name {
	case "cluster":
		m.model = newModel(numbers[0])
	case "set":
		for _, n := range numbers {
			m.machines[n-1].conditions = parseConditions(cmd)
		}
	case "run":
		m.run(Millis(numbers[0]))
		return m.formatFindings()
	case "busy":
		return m.formatNodes(func(o *machine) bool { return o.self != id && slices.Contains(o.BusyPeers(), id) })
	case "aware":
		awareness := m.machines[id-1].Awareness()
		return m.formatNodes(func(o *machine) bool { return o.self != id && awareness.Includes(o.self) })
	default:
		cmd.T.Fatalf("unknown command %q", cmd.Name)
	}
	return ""
}

func parseConditions(cmd script.Command) (c conditions) {
	delays := map[string]*Millis{"disk": &c.disk, "link": &c.link, "lag": &c.lag, "queue": &c.queue}
	for kind, value := range cmd.Options {
		if delays[kind] == nil {
			cmd.T.Fatalf("unknown delay %q", kind)
		}
		*delays[kind] = Millis(cmd.Int(value))
	}
	return c
}

func (m *scriptedModel) formatFindings() string {
	observers := map[string][]kv.NodeID{}
	for _, o := range m.machines {
		for _, f := range o.Findings() {
			state := "slow"
			if f.Stalled {
				state = "stalled"
			}
			text := fmt.Sprintf("%d is %s (%v)", f.Node, state, f.Cause)
			observers[text] = append(observers[text], o.self)
		}
	}
	if len(observers) == 0 {
		return "no node is slow"
	}
	var out strings.Builder
	for _, text := range slices.Sorted(maps.Keys(observers)) {
		names := m.formatNodes(func(o *machine) bool { return slices.Contains(observers[text], o.self) })
		fmt.Fprintf(&out, "%s at %s\n", text, names)
	}
	return out.String()
}

func (m *scriptedModel) formatNodes(isSelected func(*machine) bool) string {
	var names []string
	for _, o := range m.machines {
		if isSelected(o) {
			names = append(names, fmt.Sprint(uint64(o.self)))
		}
	}
	switch len(names) {
	case 0:
		return "no node"
	case len(m.machines):
		return "all nodes"
	}
	return strings.Join(names, " ")
}
