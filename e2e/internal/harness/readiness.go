package harness

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
)

// MustSucceed runs a request once, in a cluster that is ready. Any error fails the test.
func MustSucceed(t testing.TB, what string, request func() error) {
	t.Helper()
	start := time.Now()
	if err := request(); err != nil {
		t.Fatalf("%s: %v (the machine stalled for %v)", what, err, StallTime(start, time.Now()).Round(time.Millisecond))
	}
}

// AwaitReady waits until a node or gateway can serve every key. The nodes that serve must all reach
// each other, and have the same topology.
func (c *Cluster) AwaitReady(entry *Member) {
	c.T.Helper()
	Eventually(c.T, entry.Name+" is ready", func() error {
		var own api.Status
		if err := entry.GetJSON("/v1/status", &own); err != nil || !own.Ready {
			return errors.Join(err, errors.New(own.State))
		}
		if err := entry.GetJSON("/readyz", nil); err != nil && strings.Contains(err.Error(), "refusing new clients") {
			return err
		}
		var nodes []api.Status
		for _, m := range c.Members {
			var s api.Status
			if m.Process != nil && !m.HasExited() && m.GetJSON("/v1/status", &s) == nil && s.Ready {
				nodes = append(nodes, s)
			}
		}
		for _, s := range append(nodes, own) {
			if err := checkConnected(&s, nodes); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkConnected returns an error unless a process is connected to the nodes and has their topology.
func checkConnected(s *api.Status, nodes []api.Status) error {
	ft := cmp.Or(s.FaultTolerance, new(api.FaultTolerance))
	if ft.Unavailable > 0 {
		return fmt.Errorf("node %s has %d unavailable buckets", s.Node, ft.Unavailable)
	}
	for i := range nodes {
		other := &nodes[i]
		isDown := slices.ContainsFunc(s.Links, func(l api.Link) bool { return l.Node == other.Node && !l.Up })
		if isDown || slices.Contains(ft.Unreachable, other.Node) || s.Epoch != other.Epoch {
			return fmt.Errorf("%s in epoch %d has not reached %s in epoch %d", s.Node, s.Epoch, other.Node, other.Epoch)
		}
	}
	return nil
}

// RunWhenReady waits until a node is ready, and then runs a command once.
func (c *Cluster) RunWhenReady(node *Member, args ...string) string {
	c.T.Helper()
	c.AwaitReady(node)
	return c.MustRunCLI(node, args...)
}

// AwaitNoJob waits until no job is running. A job can still run after its last migration.
func (c *Cluster) AwaitNoJob(node *Member) {
	c.T.Helper()
	c.AwaitReady(node) // A node lists the jobs of its own topology
	Eventually(c.T, "no job is running", func() error {
		jobs, err := c.ListJobs(node)
		if err == nil && jobs.Running != nil {
			return fmt.Errorf("running job: %+v", jobs.Running)
		}
		return err
	})
}

// ChangeCluster waits until the cluster accepts changes, and then runs a command once.
func (c *Cluster) ChangeCluster(node *Member, args ...string) string {
	c.T.Helper()
	c.AwaitNoJob(node)
	return c.RunWhenReady(node, args...)
}
