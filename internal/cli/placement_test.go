package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"unkai/internal/cli/clustercmd"
)

func TestPlacementSimulate(t *testing.T) {
	s := newTestApp()
	if code := s.run("placement", "simulate", "--nodes", "5", "--add", "1", "--remove", "1"); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), "5 nodes: tolerates 1 node failure", "add 1:", "remove 1:", "(ratio 1.000)", "100.0 %")
	s = newTestApp()
	if code := s.run("placement", "simulate", "--nodes", "4", "--zones", "2", "--weights", "1,3", "--json"); code != 0 {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	var steps []clustercmd.SimulationStep
	if err := json.Unmarshal([]byte(s.out.String()), &steps); err != nil || len(steps) != 1 || len(steps[0].Nodes) != 4 || steps[0].Nodes[1].Zone == "" {
		t.Errorf("%s: %v", s.out.String(), err)
	}
	for _, args := range []string{"--nodes 0", "--nodes 3 --remove 3", "--buckets 100", "--weights 1,0", "--n 17"} {
		if code := newTestApp().run(append([]string{"placement", "simulate"}, strings.Fields(args)...)...); code != 2 {
			t.Errorf("%s: exit code %d", args, code)
		}
	}
}
