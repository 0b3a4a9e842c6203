package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/setting"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// A node with --initial-users is never part of an open cluster. If it creates the cluster, the first topology requires
// authentication. Otherwise the node commits that change, and rejects anonymous clients itself in the meantime.

const initialUsersFlag = "initial-users"

// addInitialUsers makes the first topology of a cluster require authentication, if there are any users.
func addInitialUsers(top *topology.Topology, users []topology.User) error {
	if len(users) == 0 {
		return nil
	}
	next, err := top.RequireAuthWith(users)
	if errors.Is(err, topology.ErrNoOperator) {
		return setting.Errorf(initialUsersFlag, "no user has the operate permission")
	}
	if err != nil {
		return setting.Errorf(initialUsersFlag, "%w", err)
	}
	top.UserTable = next.UserTable
	return nil
}

// validateInitialUsers adds the users to a throwaway topology, which runs the checks of a real one.
func (c *Config) validateInitialUsers() error {
	if len(c.InitialUsers) == 0 {
		return nil
	}
	defaults := DefaultConfig()
	top := topology.New(1, defaults.Buckets, defaults.N, defaults.R, defaults.W, topology.Node{ID: 1, Weight: 1})
	return addInitialUsers(&top, c.InitialUsers)
}

// enforceInitialUsers calls closeCluster until ctx ends. One success is not enough: checkMayOpen sees only the nodes
// that respond, so 'unkai user open' can open the cluster again while this node is unreachable.
func (n *instance) enforceInitialUsers(ctx context.Context) {
	if len(n.cfg.InitialUsers) == 0 {
		return
	}
	for range wait.Ticks(ctx.Done(), time.Second) {
		n.closeCluster(ctx)
	}
}

// closeCluster makes one attempt to apply --initial-users to an open cluster, which is one that does not require
// authentication. A failure that persists is a finding.
func (n *instance) closeCluster(ctx context.Context) {
	var err error
	if len(n.cfg.InitialUsers) > 0 && !n.members.Topology().AuthRequired {
		err = n.commitInitialUsers(ctx)
	}
	n.retries.Record(retries.InitialUsers, 0 /* subject */, err)
}

func (n *instance) commitInitialUsers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
	defer cancel()
	hosts := n.listHostsToKeep(ctx)
	_, err := n.members.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		// If another node was first, leave the users as they are, because an operator may have removed one since.
		if t.AuthRequired {
			return t.SetAuthRequired(true)
		}
		next, err := t.RequireAuthWith(n.cfg.InitialUsers)
		next.AdmitHosts(hosts)
		return next, err
	})
	if err != nil {
		return err
	}
	n.process.events.Record(api.Event{
		Action: "user require", Target: "cluster", Detail: "--" + initialUsersFlag, Outcome: api.OutcomeOK,
	})
	return nil
}

// checkMayOpen returns an error if a node would undo 'unkai user open'.
func (s *clusterServices) checkMayOpen(ctx context.Context) error {
	all, err := s.status.NodeSettings(ctx)
	if err != nil {
		return err
	}
	asksForLogin := func(given api.Setting) bool { return given.Name == initialUsersFlag && !given.IsDefault }
	for _, n := range all.Nodes {
		if slices.ContainsFunc(n.Settings, asksForLogin) {
			const text = "%w: node %s has --initial-users, which requires authentication; " +
				"remove that setting from all nodes and restart them first"
			return fmt.Errorf(text, api.ErrConflict, n.Node)
		}
	}
	return nil
}
