package integration_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// isWaitingForClients reports whether a job waits only for clients to disconnect.
func isWaitingForClients(j api.Job) bool {
	return len(j.WaitReasons) == 1 && strings.Contains(j.WaitReasons[0], "to disconnect from drained node")
}

// startRemoval starts a job that removes n, checks that the plan warns about n's clients, and
// returns the job ID.
func startRemoval(t *testing.T, kind string, n, via *node.Node, set func(*node.Config)) int {
	t.Helper()
	id := fetchNodeID(t, n)
	names := []string{id}
	if kind == "replace" {
		names = append(names, fetchNodeID(t, startWith(t, func(c *node.Config) { set(c); withManualAttach(c) }, via.PeerAddr())))
	}
	p, j := startJob(t, via, kind, names...)
	if len(p.Warnings) == 0 || !strings.HasSuffix(p.Warnings[len(p.Warnings)-1], " more seconds") || !strings.Contains(p.Warnings[len(p.Warnings)-1], " clients are connected to node "+id) {
		t.Errorf("%q", p.Warnings)
	}
	return j.ID
}

func awaitDrained(t *testing.T, n *node.Node) {
	t.Helper()
	select {
	case <-n.Done():
	case <-time.After(testTimeout):
		t.Fatal("the removed node is still running")
	}
	if err := n.Err(); !errors.Is(err, node.ErrDrained) || !errors.Is(err, topology.ErrRemoved) {
		t.Errorf("it stopped with %v", err)
	}
}

// Clients that stay on a detached or replaced node get all their replies. The node keeps serving
// them and finally closes their connections between requests.
func TestDrainLosesNoClientRequests(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"detach", "replace"} {
		t.Run(kind, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all := startCluster(t, 4, withShortDrain)
				p := startPooledClients(t, all...)
				removeWithClients(t, p, kind, all[0], all[1], all[2])
				if kind == "detach" {
					removeWithClients(t, p, kind, all[3], all[1], all[2]) // The second job waits just as long
				}
				p.stop()
				if n := p.failures.Load(); n > 0 {
					t.Errorf("%d operations of %d failed", n, p.replies.Load())
				}
				dial(t, all[1]).checkKeys(300)
			})
		})
	}
}

// removeWithClients removes a node whose clients stay connected until the drain timeout.
func removeWithClients(t *testing.T, p *pooledClients, kind string, leaver, via, other *node.Node) {
	t.Helper()
	startedAt := time.Now()
	id := startRemoval(t, kind, leaver, via, withShortDrain)
	for _, n := range []*node.Node{via, other} {
		if job := awaitJob(t, n, id, isWaitingForClients); job.State != api.JobRunning {
			t.Errorf("it did not wait: %+v", job)
		}
	}
	replies, reconnects := p.replies.Load(), p.reconnects.Load()
	if done := awaitJobEnd(t, via, id); done.State != api.JobDone {
		t.Errorf("%+v", done)
	}
	if took := time.Since(startedAt); took < shortDrainTimeout {
		t.Errorf("the job waited only %v for clients", took)
	}
	awaitDrained(t, leaver)
	for until := time.Now().Add(testTimeout); p.reconnects.Load() < reconnects+4 && time.Now().Before(until); {
		time.Sleep(5 * time.Millisecond)
	}
	if p.replies.Load() == replies || p.reconnects.Load() < reconnects+4 {
		t.Errorf("replies went from %d to %d, reconnects from %d to %d", replies, p.replies.Load(), reconnects, p.reconnects.Load())
	}
}

// A job that waits only for clients can be canceled, and the node is then attached again.
func TestCancelWhileClientsLeave(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withLongDrain)
		p := startPooledClients(t, all...)
		id := startRemoval(t, "detach", all[3], all[1], withLongDrain)
		awaitJob(t, all[1], id, isWaitingForClients)
		controlJob(t, all[2], api.JobAction{Action: "cancel", JobID: id})
		if done := awaitJobEnd(t, all[1], id); done.State != api.JobCancelled {
			t.Errorf("%+v", done)
		}
		p.stop()
		if n := p.failures.Load(); n > 0 {
			t.Errorf("%d operations of %d failed", n, p.replies.Load())
		}
		awaitSettled(t, 4, all...)
		dial(t, all[3]).checkKeys(300)
	})
}

// A drained node is removed as soon as its clients disconnect or it is stopped.
func TestDrainEndsEarlyWithoutClients(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"its clients leave", "it is stopped"} {
		t.Run(how, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all := startCluster(t, 4, withLongDrain)
				p := startPooledClients(t, all...)
				id := startRemoval(t, "detach", all[3], all[1], withLongDrain)
				awaitJob(t, all[1], id, isWaitingForClients)
				if how == "it is stopped" {
					stop(t, all[3])
				} else {
					close(p.leave)
				}
				if done := awaitJobEnd(t, all[1], id); done.State != api.JobDone {
					t.Errorf("%+v", done)
				}
				if how != "it is stopped" {
					awaitDrained(t, all[3])
				}
				p.stop()
			})
		})
	}
}
