package clustercmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

func newPlacementCommand(app *command.App) *cobra.Command {
	return command.NewGroup(&cobra.Command{
		Use:     "placement",
		Short:   "Simulate data placement without a cluster",
		Long:    "Simulate how buckets are placed on nodes. No cluster is needed.",
		Example: "  unkai placement simulate --nodes 6 --zones 3 --add 1",
	}, newSimulateCommand(app, node.DefaultConfig()))
}

func newSimulateCommand(app *command.App, defaults node.Config) *cobra.Command {
	l := topology.Layout{Nodes: 3, N: defaults.N, Buckets: defaults.Buckets}
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "simulate",
		Short: "Show the balance and data movement as nodes are added and removed",
		Long: "Place buckets on a simulated cluster, add nodes, and then remove nodes. After\n" +
			"each step, show how many replicas each node stores and how many moved.\n\n" +
			"The simulation uses the same placement code as a real cluster. Real results\n" +
			"differ slightly because node IDs are random.",
		Example: `  unkai placement simulate --nodes 5 --add 1 --remove 1
  unkai placement simulate --nodes 6 --zones 3 --weights 1,2 --json`,
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.IntVar(&l.Nodes, "nodes", l.Nodes, "initial number of nodes")
	f.IntVar(&l.Zones, "zones", 0, "number of zones, assigned to nodes round-robin; 0 for no zones")
	f.IntVar(&l.Buckets, "buckets", l.Buckets, "number of buckets, a power of two")
	f.IntVar(&l.N, "n", l.N, "replication factor")
	f.IntSliceVar(&l.Weights, "weights", nil, "node weights, assigned round-robin; by default every node has weight 1")
	f.IntVar(&l.Add, "add", 0, "number of nodes to add")
	f.IntVar(&l.Remove, "remove", 0, "number of nodes to remove afterwards, starting with the first")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	cmd.RunE = func(*cobra.Command, []string) error {
		steps, err := l.Simulate()
		if err != nil {
			return command.UsageError(errors.New(topology.FormatError(err)))
		}
		shown := make([]SimulationStep, len(steps))
		for i := range steps {
			shown[i] = newSimulationStep(&steps[i])
		}
		if asJSON {
			return app.PrintJSON(shown)
		}
		var b strings.Builder
		for i := range shown {
			writeSimulationStep(&b, &shown[i])
		}
		return app.Printf("%s", b.String())
	}
	return cmd
}

// SimulationStep is the JSON of one step of 'unkai placement simulate'.
type SimulationStep struct {
	Step  string `json:"step"`
	Moved int    `json:"replicas_moved"`
	// Gained is the number of replicas that nodes gain, the minimum that must move.
	Gained            int             `json:"replicas_gained"`
	ToleratedFailures int             `json:"survives"`
	Nodes             []simulatedNode `json:"nodes"`
}

type simulatedNode struct {
	Number   int     `json:"number"`
	Weight   int     `json:"weight"`
	Zone     string  `json:"zone,omitempty"`
	Replicas int     `json:"replicas"`
	Ideal    float64 `json:"replicas_ideal"` // The replica count that the weight implies
}

func newSimulationStep(s *topology.SimulationStep) SimulationStep {
	out := SimulationStep{Step: s.Name, Moved: s.Plan.Size.Replicas, ToleratedFailures: s.Plan.Tolerance.After}
	for _, n := range s.Plan.Nodes {
		out.Gained += max(0, n.ReplicasAfter-n.ReplicasBefore)
		if n.State == topology.Attached {
			out.Nodes = append(out.Nodes, simulatedNode{
				Number:   len(out.Nodes) + 1,
				Weight:   n.Weight,
				Zone:     n.Zone,
				Replicas: n.ReplicasAfter,
				Ideal:    n.IdealAfter,
			})
		}
	}
	return out
}

func writeSimulationStep(b *strings.Builder, s *SimulationStep) {
	fmt.Fprintf(b, "%s: tolerates %s", s.Step, render.NodeFailures(s.ToleratedFailures))
	if s.Gained > 0 {
		fmt.Fprintf(b, "\n%d replicas move; the minimum is %d (ratio %.3f)",
			s.Moved, s.Gained, float64(s.Moved)/float64(s.Gained))
	}
	b.WriteString("\n\n")
	t := render.NewTable("NODE", "ZONE", "WEIGHT", "REPLICAS", "OF TARGET")
	for _, n := range s.Nodes {
		t.AddRow(n.Number, render.OrDash(n.Zone), n.Weight, n.Replicas, fmt.Sprintf("%.1f %%",
			100*float64(n.Replicas)/n.Ideal))
	}
	fmt.Fprintf(b, "%s\n", t)
}
