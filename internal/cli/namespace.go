package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/render"
	"unkai/internal/core/topology"
)

// namespaceChangeTimeout allows time for every node to count its keys.
const namespaceChangeTimeout = 3 * time.Minute

func newNamespaceCommand(app *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "namespace",
		Short: "Set the consistency mode of a key prefix",
		Long: "Set the consistency mode of the keys that start with a prefix (a namespace). If\n" +
			"several prefixes match a key, the longest one applies.\n\n" +
			"The namespace's read quorum (R) and write quorum (W) select the mode:\n" +
			"  strong           Linearizable. Requests need a quorum of the key's replicas.\n" +
			"  always writable  Eventually consistent. Writes succeed while any node is\n" +
			"                   reachable, and conflicting writes are merged later.",
		Example: "  unkai namespace set cart: --r 1 --w 1\n  unkai namespace list",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newSetNamespaceCommand(app), newListNamespacesCommand(app), newRemoveNamespaceCommand(app))
	return cmd
}

func newListNamespacesCommand(app *app) *cobra.Command {
	return newAdminCommand(app, requestTimeout, &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List namespaces",
		Long: "List the namespaces with their key counts, their consistency modes, and the\n" +
			"number of node failures that each tolerates.\n\n" +
			"Nodes count keys periodically while namespaces exist, so the counts can lag.\n" +
			"--json adds the age of the counts, and the numbers of operations and conflicts.",
		Example: "  unkai namespace list\n  unkai namespace list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *clientOptions, _ []string) error {
		all, body, err := opts.client.Namespaces(ctx)
		if err != nil {
			return err
		}
		return opts.printResponse(app, body, formatNamespaces(&all))
	})
}

func newSetNamespaceCommand(app *app) *cobra.Command {
	req, siblings, ifNotExists := api.NamespaceRequest{Action: "set"}, false, false
	var cmd *cobra.Command
	cmd = newAdminCommand(app, 0, &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set the read and write quorums of a key prefix",
		Long: "Set the read quorum (R) and write quorum (W) of the keys that start with\n" +
			"PREFIX. An empty prefix ('') selects all keys that have no other namespace.\n\n" +
			"Keys are strong (linearizable) if R+W > N and W > N/2, where N is the\n" +
			"replication factor. A W above the cluster's stores each write on more replicas\n" +
			"before it is acknowledged.\n\n" +
			"Otherwise keys are always writable (eventually consistent). --r 1 --w 1 has the\n" +
			"lowest latency. With --w 2, a write survives the loss of one disk.\n\n" +
			"To change the mode, the namespace must contain no keys and all nodes must be\n" +
			"up. Checking this takes seconds, or minutes with many millions of keys per\n" +
			"node. The exit code is 3 if the namespace has keys or cannot be changed now.",
		Example: "  unkai namespace set cart: --r 1 --w 1\n  unkai namespace set cart: --r 1 --w 2 --yes\n  unkai namespace set '' --r 1 --w 1",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *clientOptions, args []string) error {
		if req.Prefix = args[0]; req.R == 0 || req.W == 0 {
			return usageError{errors.New("both --r and --w are required")}
		}
		if ifNotExists {
			all, body, err := opts.client.Namespaces(ctx)
			if err != nil {
				return err
			}
			exists, err := checkExistingNamespace(&all, &req, siblings)
			if err != nil {
				return err
			}
			if exists {
				return opts.printResponse(app, body, formatNamespaces(&all))
			}
		}
		if !opts.yes {
			all, _, err := opts.client.Namespaces(ctx)
			if err != nil {
				return err
			}
			if weakensConsistency(&all, &req) {
				which := "keys that start with " + render.Printable(req.Prefix)
				if req.Prefix == "" {
					which = "all keys that have no other namespace"
				}
				prompt := fmt.Sprintf("Make %s always writable?\nWrites on both sides of a network partition will be kept as siblings.", which)
				if err := app.confirm(prompt); err != nil {
					return err
				}
			}
		}
		if cmd.Flags().Changed("siblings") {
			req.Siblings = &siblings
		}
		return changeNamespace(ctx, app, opts, &req)
	})
	cmd.Flags().BoolVar(&siblings, "siblings", false, "return all siblings (conflicting versions) from a get, as Kai did")
	cmd.Flags().IntVar(&req.R, "r", 0, "read quorum: replicas that a read consults")
	cmd.Flags().IntVar(&req.W, "w", 0, "write quorum: replicas that store a write before it is acknowledged")
	addIfNotExistsFlag(cmd, &ifNotExists, "namespace")
	return cmd
}

// weakensConsistency reports whether a request makes strong keys always writable.
func weakensConsistency(all *api.NamespaceList, req *api.NamespaceRequest) bool {
	for _, ns := range all.Namespaces {
		if ns.Prefix == req.Prefix && ns.Mode == string(topology.Eventual) {
			return false
		}
	}
	return topology.ModeOf(all.N, req.R, req.W) == topology.Eventual
}

func newRemoveNamespaceCommand(app *app) *cobra.Command {
	return newAdminCommand(app, 0, &cobra.Command{
		Use:   "remove PREFIX",
		Short: "Remove a namespace",
		Long: "Remove a namespace. Its keys then use the settings of the next shorter matching\n" +
			"prefix, or of the cluster. If that changes their consistency mode, the\n" +
			"namespace must contain no keys, as for 'unkai namespace set'.",
		Example: "  unkai namespace remove cart:",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *clientOptions, args []string) error {
		return changeNamespace(ctx, app, opts, &api.NamespaceRequest{Action: "remove", Prefix: args[0]})
	})
}

func changeNamespace(ctx context.Context, app *app, opts *clientOptions, req *api.NamespaceRequest) error {
	ctx, cancel := context.WithTimeout(ctx, namespaceChangeTimeout)
	defer cancel()
	all, body, err := opts.client.ChangeNamespace(ctx, *req)
	if err != nil {
		return err
	}
	return opts.printResponse(app, body, formatNamespaces(&all))
}

func formatNamespaces(all *api.NamespaceList) string {
	t := render.NewTable()
	t.AddRow("PREFIX", "R", "W", "KEYS", "BYTES", "TOLERATES", "MODE")
	for _, ns := range all.Namespaces {
		prefix, mode := cmp.Or(ns.Prefix, "(others)"), ns.Mode
		if ns.ModeChanging {
			mode += " (changing)"
		}
		if ns.Siblings {
			mode += ", get returns siblings"
		}
		keys, bytes := "-", "-"
		if all.CountAgeSeconds != nil {
			keys, bytes = strconv.FormatInt(ns.Keys, 10), render.Bytes(ns.Bytes)
		}
		t.AddRow(prefix, ns.R, ns.W, keys, bytes, ns.ToleratedFailures, mode)
	}
	text := t.String()
	if len(all.Unresponsive) > 0 {
		text += "the counts omit the keys of these unreachable nodes: " + strings.Join(all.Unresponsive, " ") + "\n"
	}
	return text
}
