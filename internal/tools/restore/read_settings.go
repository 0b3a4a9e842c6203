package restore

import (
	"cmp"
	"context"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/topology"
)

// This file reads the settings that a backup saves: namespaces, indexes, users and job settings.

// ReadClusterSettings reads the cluster's settings from the first node that has the current ones. If no node can
// confirm its settings, the result has MayBeOutdated set.
func ReadClusterSettings(
	ctx context.Context, client adminclient.Client, nodes []string,
) (best *backup.Settings, firstErr error) {
	unconfirmed := 0
	for _, address := range nodes {
		s, err := readCurrentSettings(ctx, client.At(address))
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		if !s.MayBeOutdated {
			return s, nil
		}
		best = cmp.Or(best, s)
		unconfirmed++
		if unconfirmed == maxUnconfirmedNodes {
			break
		}
	}
	if best == nil {
		return nil, firstErr
	}
	return best, nil
}

// maxUnconfirmedNodes limits the wait in a large cluster that has no majority of its managers.
const maxUnconfirmedNodes = 5

// readCurrentSettings reads the settings of one node, after that has tried to confirm them with the managers.
func readCurrentSettings(ctx context.Context, client adminclient.Client) (*backup.Settings, error) {
	syncCtx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	_, _, syncErr := adminclient.SyncSettings.Get(syncCtx, client)
	if syncErr != nil && syncCtx.Err() != nil { // A node that hangs would delay the next request as long
		return nil, syncErr
	}
	s, err := ReadNodeSettings(ctx, client)
	if err != nil {
		return nil, err
	}
	s.MayBeOutdated = syncErr != nil
	return s, nil
}

// ReadNodeSettings reads the cluster's settings from one node.
func ReadNodeSettings(ctx context.Context, client adminclient.Client) (*backup.Settings, error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	users, _, err := adminclient.ExportUsers.Get(ctx, client)
	if err != nil {
		return nil, err
	}
	namespaces, _, err := adminclient.Namespaces.Get(ctx, client)
	if err != nil {
		return nil, err
	}
	indexes, _, err := adminclient.Indexes.Get(ctx, client)
	if err != nil {
		return nil, err
	}
	jobs, _, err := adminclient.Jobs.Get(ctx, client)
	if err != nil {
		return nil, err
	}
	s := &backup.Settings{
		N:            namespaces.N,
		Throttle:     jobs.Throttle,
		AutoReplace:  jobs.AutoReplaceSeconds,
		AuthRequired: users.AuthRequired,
		Epoch:        jobs.Epoch,
	}
	for _, ns := range namespaces.Namespaces {
		if ns.Prefix == "" {
			s.R, s.W = ns.R, ns.W
		}
	}
	s.Namespaces = convertNamespaces(&namespaces)
	s.Flushes = convertFlushes(namespaces.Flushes)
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

func convertFlushes(flushes []api.Flush) map[string]uint32 {
	if len(flushes) == 0 {
		return nil
	}
	epochs := map[string]uint32{}
	for _, f := range flushes {
		epochs[string(f.Prefix)] = f.Epoch
	}
	return epochs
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
