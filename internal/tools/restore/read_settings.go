package restore

import (
	"cmp"
	"context"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/clients/adminclient"
	"unkai/internal/core/topology"
)

// This file reads the settings that a backup saves: namespaces, indexes, users and job settings.

// ReadClusterSettings reads the cluster's settings from the first node that has the current ones, and exports all of
// them. If no node can confirm its settings, the result has MayBeOutdated set.
//
// COMPAT(0.8.0): Its nodes never confirm their settings. They are used if no other node does.
func ReadClusterSettings(
	ctx context.Context, client adminclient.Client, nodes []string,
) (_ *backup.Settings, firstErr error) {
	var best *settingsCandidate
	unconfirmed := 0
	for _, address := range nodes {
		c, err := readCandidate(ctx, client.At(address))
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		if c.isConfirmed && c.settings.IsWhole() {
			return c.settings, nil
		}
		if best == nil || c.isBetterThan(best) {
			best = c
		}
		if !c.isConfirmed {
			unconfirmed++
		}
		if unconfirmed == maxUnconfirmedNodes {
			break
		}
	}
	if best == nil {
		return nil, firstErr
	}
	return best.settings, nil
}

// maxUnconfirmedNodes limits the wait in a large cluster that has no majority of its managers.
const maxUnconfirmedNodes = 5

// settingsCandidate holds the settings of one node.
type settingsCandidate struct {
	settings    *backup.Settings
	isConfirmed bool   // By a majority of the managers
	epoch       uint32 // COMPAT(0.8.0): set only for a node of that release
}

func (c *settingsCandidate) isBetterThan(other *settingsCandidate) bool {
	switch {
	case c.isConfirmed != other.isConfirmed:
		return c.isConfirmed
	case c.settings.MayBeOutdated != other.settings.MayBeOutdated:
		return other.settings.MayBeOutdated
	case c.epoch != other.epoch:
		return c.epoch > other.epoch
	}
	return c.settings.IsWhole()
}

func readCandidate(ctx context.Context, client adminclient.Client) (*settingsCandidate, error) {
	syncCtx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	isSupported, err := client.SyncSettings(syncCtx)
	c := &settingsCandidate{isConfirmed: isSupported && err == nil}
	mayBeOutdated := err != nil
	if !isSupported {
		if err == nil {
			c.epoch, mayBeOutdated, err = inspectOldNode(syncCtx, client)
		}
		if err != nil {
			return nil, err
		}
	}
	if c.settings, err = ReadNodeSettings(ctx, client); err != nil {
		return nil, err
	}
	c.settings.MayBeOutdated = mayBeOutdated
	return c, nil
}

// inspectOldNode returns the epoch of a node. It reports whether the node may miss the changes that others commit,
// because it is stalled or reaches no majority of the managers.
//
// COMPAT(0.8.0): its nodes cannot confirm their settings.
func inspectOldNode(ctx context.Context, client adminclient.Client) (epoch uint32, mayBeOutdated bool, err error) {
	status, _, err := client.Status(ctx)
	if err != nil {
		return 0, false, err
	}
	list, _, err := client.Nodes(ctx)
	if err != nil || len(list.Nodes) <= 1 {
		return status.Epoch, false, err
	}
	managers, reachable := 0, 0
	for _, n := range list.Nodes {
		if !n.Manager {
			continue
		}
		managers++
		if n.Alive {
			reachable++
		}
	}
	isStalled := status.FaultTolerance != nil && status.FaultTolerance.IsStalled(status.Node)
	return status.Epoch, isStalled || reachable <= managers/2, nil
}

// ReadNodeSettings reads the cluster's settings from one node.
func ReadNodeSettings(ctx context.Context, client adminclient.Client) (*backup.Settings, error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	users, _, err := client.ExportUsers(ctx)
	if err != nil {
		return nil, err
	}
	namespaces, _, err := client.Namespaces(ctx)
	if err != nil {
		return nil, err
	}
	indexes, _, err := client.Indexes(ctx)
	if err != nil {
		return nil, err
	}
	jobs, _, err := client.Jobs(ctx)
	if err != nil {
		return nil, err
	}
	s := &backup.Settings{
		N:            namespaces.N,
		Throttle:     jobs.Throttle,
		AutoReplace:  jobs.AutoReplaceSeconds,
		AuthRequired: users.AuthRequired,
	}
	for _, ns := range namespaces.Namespaces {
		if ns.Prefix == "" {
			s.R, s.W = ns.R, ns.W
		}
	}
	s.Namespaces = convertNamespaces(&namespaces)
	for _, x := range indexes.Indexes {
		s.Indexes = append(s.Indexes, backup.Index{Prefix: x.Prefix, Field: x.Field})
	}
	for _, u := range users.Users.Users {
		s.Users = append(s.Users, backup.User{
			Name:         u.Name,
			Permissions:  u.Permissions,
			Prefixes:     u.Prefixes,
			HasPassword:  u.HasPassword,
			PasswordHash: users.PasswordHashes[u.Name],
		})
	}
	return s, nil
}

func isAlwaysWritable(n, r, w int) bool { return topology.ModeOf(n, r, w) == topology.Eventual }

// convertNamespaces returns the namespaces that a backup saves. It omits an unchanged default namespace.
func convertNamespaces(list *api.NamespaceList) (out []backup.Namespace) {
	majority := list.N/2 + 1
	for _, ns := range list.Namespaces {
		hasDefaultQuorums := ns.R == majority && ns.W == majority
		hasOptions := ns.Siblings || ns.NamespaceSettings != (api.NamespaceSettings{})
		if ns.Prefix == "" && hasDefaultQuorums && !hasOptions {
			continue
		}
		out = append(out, backup.Namespace{
			Prefix:            ns.Prefix,
			R:                 ns.R,
			W:                 ns.W,
			Siblings:          ns.Siblings,
			AlwaysWritable:    isAlwaysWritable(list.N, ns.R, ns.W),
			ClusterQuorum:     ns.ClusterQuorum,
			NamespaceSettings: backup.NamespaceSettings(ns.NamespaceSettings),
		})
	}
	return out
}
