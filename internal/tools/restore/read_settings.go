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

// ReadClusterSettings reads the cluster's settings from the first node that exports all of them. Nodes
// of release 0.2.0 and earlier omit password hashes. A stalled node cannot store changes of the settings, so it
// is the last choice, and isCurrent is then false.
func ReadClusterSettings(
	ctx context.Context, client adminclient.Client, nodes []string,
) (best *backup.Settings, isCurrent bool, firstErr error) {
	for _, address := range nodes {
		s, mayBeOutdated, err := readSettingsAndHealth(ctx, client.At(address))
		switch {
		case err != nil:
			firstErr = cmp.Or(firstErr, err)
		case mayBeOutdated:
			best = cmp.Or(best, s)
		case len(s.UsersWithoutHash()) == 0:
			return s, true, nil
		default:
			best = s
			isCurrent = true
		}
	}
	if best == nil {
		return nil, false, firstErr
	}
	return best, isCurrent, nil
}

func readSettingsAndHealth(
	ctx context.Context, client adminclient.Client,
) (s *backup.Settings, mayBeOutdated bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	status, _, err := client.Status(ctx)
	if err != nil {
		return nil, false, err
	}
	s, err = ReadNodeSettings(ctx, client)
	if err != nil || status.FaultTolerance == nil || !status.FaultTolerance.IsStalled(status.Node) {
		return s, false, err
	}
	list, _, err := client.Nodes(ctx)
	return s, len(list.Nodes) > 1, err // The only node cannot miss a change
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
