package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
)

func newNamespaceCommand(app *command.App) *cobra.Command {
	return command.NewGroup(&cobra.Command{
		Use:   "namespace",
		Short: "Set the consistency mode and limits of a key prefix",
		Long: "Set the consistency mode, limits and home zone of the keys that start with a\n" +
			"prefix (a namespace). If several prefixes match a key, the longest one applies.\n\n" +
			"The namespace's read quorum (R) and write quorum (W) select the mode:\n" +
			"  strong           Linearizable. Requests need a quorum of the key's replicas.\n" +
			"  always writable  Eventually consistent. Writes succeed while any node is\n" +
			"                   reachable, and conflicting writes are merged later.",
		Example: "  unkai namespace set seen: --r 1 --w 1\n  unkai namespace set cache: --max-bytes 10GiB --evict\n  unkai namespace list",
	}, newSetNamespaceCommand(app), newListNamespacesCommand(app), newRemoveNamespaceCommand(app))
}

func newListNamespacesCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List namespaces",
		Long: "List the namespaces with their key counts, their consistency modes, and the\n" +
			"number of node failures that each tolerates.\n\n" +
			"Nodes count keys while namespaces exist. After a crash, or after a namespace is\n" +
			"added or removed, the counts are missing until a background scan ends.\n" +
			"--json adds the age of the counts, and the numbers of operations and conflicts.",
		Example: "  unkai namespace list\n  unkai namespace list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		all, body, err := adminclient.Namespaces.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		return opts.PrintResponse(app, body, formatNamespaces(&all))
	})
}

func newSetNamespaceCommand(app *command.App) *cobra.Command {
	req, siblings, ifNotExists := api.NamespaceRequest{Action: "set"}, false, false
	var settings api.NamespaceSettings
	var cmd *cobra.Command
	cmd = command.NewAdmin(app, &cobra.Command{
		Use:   "set PREFIX",
		Short: "Set the quorums, limits and home zone of a key prefix",
		Long: "Create or change the namespace of the keys that start with PREFIX. An empty\n" +
			"prefix ('') selects all keys that have no other namespace. Settings that you\n" +
			"omit stay unchanged. A new namespace takes its read quorum (R) and write quorum\n" +
			"(W) from the namespace that covered its keys, but no other setting.\n\n" +
			"Keys are strong (linearizable) if R+W > N and W > N/2, where N is the\n" +
			"replication factor. A W above the cluster's stores each write on more replicas\n" +
			"before it is acknowledged.\n\n" +
			"Otherwise keys are always writable (eventually consistent). --r 1 --w 1 has the\n" +
			"lowest latency. With --w 2, a write survives the loss of one disk.\n\n" +
			"--hash-tags stores the strong keys with the same {tag} in one record. Redis\n" +
			"commands, transactions and scripts can then change them atomically. Together\n" +
			"they must fit in --max-value.\n\n" +
			"To change the mode or --hash-tags, the namespace must contain no keys and all\n" +
			"nodes must be up. So must a new namespace inside one with --hash-tags. Checking\n" +
			"this takes seconds, or minutes with many millions of keys per node. The exit\n" +
			"code is 3 if the namespace has keys or cannot be changed now. All other\n" +
			"settings can change while the namespace has keys.\n\n" +
			"--evict makes the namespace a cache. When the namespace or a node's store is\n" +
			"full, its keys are deleted, least used first. Without --evict, writes\n" +
			"that would exceed --max-bytes are rejected. The home zone of the empty prefix\n" +
			"applies to all namespaces that have none.",
		Example: "  unkai namespace set seen: --r 1 --w 1\n  unkai namespace set seen: --r 1 --w 2 --yes\n" +
			"  unkai namespace set cache: --max-ttl 1d --max-bytes 10GiB --evict\n  unkai namespace set cache: --max-bytes 0 --evict=false\n" +
			"  unkai namespace set '' --home eu-west\n  unkai namespace set @redis:1: --hash-tags",
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		req.Prefix = args[0]
		req.Siblings = ifGiven(cmd, opts, "siblings", siblings)
		req.MaxTTLSeconds = ifGiven(cmd, opts, "max-ttl", settings.MaxTTLSeconds)
		req.MaxBytes = ifGiven(cmd, opts, "max-bytes", settings.MaxBytes)
		req.Evict = ifGiven(cmd, opts, "evict", settings.Evict)
		req.Home = ifGiven(cmd, opts, "home", settings.Home)
		req.Local = ifGiven(cmd, opts, "local", settings.Local)
		req.HashTags = ifGiven(cmd, opts, "hash-tags", settings.HashTags)
		switch before, after, namesDatabase0 := strings.Cut(req.Prefix, rediskey.ReservedPrefix+"0:"); {
		case namesDatabase0:
			const text = "the keys of Redis database 0 have no prefix, so this namespace would be empty: use %q"
			return command.UsageErrorf(text, before+after)
		case cmd.Flags().Changed("r") && req.R < 1, cmd.Flags().Changed("w") && req.W < 1:
			return command.UsageErrorf("--r and --w must be at least 1")
		// UNKAI_R and UNKAI_W also configure a node. A command that sets a limit, the placement or --hash-tags
		// therefore ignores them, unless it also has the flag --r or --w.
		case req.HasSettings() && opts.Sources["r"] != "--r" && opts.Sources["w"] != "--w":
			req.R, req.W = 0, 0 // 0 leaves a quorum unchanged
		case req.R == 0 && req.W == 0 && req.Siblings == nil && !req.HasSettings():
			return command.UsageErrorf("name a setting to change, such as --r and --w, --max-ttl or --evict")
		}
		all, body, err := adminclient.Namespaces.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		// An existing namespace must already have the requested settings. Any difference is a conflict.
		if ifNotExists {
			exists, err := checkExistingNamespace(&all, &req)
			if err != nil {
				return err
			}
			if exists {
				return opts.PrintResponse(app, body, formatNamespaces(&all))
			}
		}
		if err := confirmSetNamespace(app, opts, &all, &req); err != nil {
			return err
		}
		return changeNamespace(ctx, app, opts, &req)
	})
	f := cmd.Flags()
	// Kai is an earlier key-value store; see docs/MIGRATION.md.
	f.BoolVar(&siblings, "siblings", false, "return all siblings (conflicting versions) from a get, as Kai did")
	f.IntVar(&req.R, "r", 0, "read quorum: replicas that a read consults")
	f.IntVar(&req.W, "w", 0, "write quorum: replicas that store a write before it is acknowledged")
	f.Var((*command.TTLFlag)(&settings.MaxTTLSeconds), "max-ttl",
		"maximum TTL, also for writes without a TTL; 0 removes the limit")
	f.Var((*command.ByteSize)(&settings.MaxBytes), "max-bytes",
		"maximum size of all keys and values, counting each key once; 0 removes the limit")
	f.BoolVar(&settings.Evict, "evict", false,
		"delete keys when the namespace or a store is full; --evict=false turns this off")
	f.StringVar(&settings.Home, "home", "", "`zone` that coordinates the keys; '' removes it")
	f.BoolVar(&settings.Local, "local", false,
		"serve always-writable keys from the client's zone, so reads can be stale; --local=false turns this off")
	f.BoolVar(&settings.HashTags, "hash-tags", false,
		"let Redis clients change the keys with one {tag} atomically; --hash-tags=false turns this off")
	addIfNotExistsFlag(cmd, &ifNotExists, "namespace")
	return cmd
}

// ifGiven returns a pointer to value if its flag or variable has set it, and otherwise nil.
func ifGiven[T any](cmd *cobra.Command, opts *command.Options, flag string, value T) *T {
	if !cmd.Flags().Changed(flag) && opts.Sources[flag] == "" {
		return nil
	}
	return &value
}

// findNamespace returns the namespace with exactly this prefix, and the one with the longest shorter
// matching prefix. Either can be nil.
func findNamespace(all *api.NamespaceList, prefix string) (exact, parent *api.Namespace) {
	for i := range all.Namespaces { // Sorted, so the longest match comes last
		if ns := &all.Namespaces[i]; ns.Prefix == prefix {
			exact = ns
		} else if strings.HasPrefix(prefix, ns.Prefix) {
			parent = ns
		}
	}
	return exact, parent
}

// confirmSetNamespace asks before a request weakens the guarantees of keys in a way that its flags
// do not make obvious.
func confirmSetNamespace(
	app *command.App, opts *command.Options, all *api.NamespaceList, req *api.NamespaceRequest,
) error {
	if !opts.Yes && weakensConsistency(all, req) {
		which := "keys that start with " + humanize.Printable(req.Prefix)
		if req.Prefix == "" {
			which = "all keys that have no other namespace"
		}
		prompt := fmt.Sprintf(
			"Make %s always writable?\nWrites on both sides of a network partition will be kept as siblings.",
			which)
		if err := app.Confirm(prompt); err != nil {
			return err
		}
	}
	if req.Prefix != "" {
		return nil
	}
	// The empty prefix may come from an unset shell variable, so confirm the settings that could remove its keys.
	var before api.NamespaceSettings
	if current, _ := findNamespace(all, ""); current != nil {
		before = current.NamespaceSettings
	}
	after := before
	if req.Evict != nil {
		after.Evict = *req.Evict
	}
	if req.MaxTTLSeconds != nil {
		after.MaxTTLSeconds = *req.MaxTTLSeconds
	}
	return confirmLossOfKeys(app, opts, "all keys that have no other namespace", before, after)
}

// confirmLossOfKeys prints a warning if new settings can remove keys that the old ones keep. It then asks for
// confirmation, unless --yes was passed.
func confirmLossOfKeys(
	app *command.App, opts *command.Options, keys string, before, after api.NamespaceSettings,
) error {
	hasShorterTTL := after.MaxTTLSeconds != 0 &&
		(before.MaxTTLSeconds == 0 || after.MaxTTLSeconds < before.MaxTTLSeconds)
	switch {
	case after.Evict && !before.Evict:
		app.PrintNote("%s, including existing keys, can be evicted after this change", keys)
	case hasShorterTTL:
		app.PrintNote("%s will expire at most %s after their next write", keys,
			humanize.ExactSeconds(after.MaxTTLSeconds))
	default:
		return nil
	}
	if opts.Yes {
		return nil
	}
	return app.Confirm("Apply this change?")
}

// weakensConsistency reports whether a request sets always-writable quorums for a strong namespace or a new
// one. A new one counts even if its parent is always writable.
func weakensConsistency(all *api.NamespaceList, req *api.NamespaceRequest) bool {
	exact, parent := findNamespace(all, req.Prefix)
	keepsQuorums := req.R == 0 && req.W == 0
	isAlreadyWeak := exact != nil && exact.Mode == string(topology.Eventual)
	if keepsQuorums || isAlreadyWeak {
		return false
	}
	current := cmp.Or(exact, parent, new(api.Namespace)) // The list omits what the user may not read.
	return topology.ModeOf(all.N, cmp.Or(req.R, current.R), cmp.Or(req.W, current.W)) == topology.Eventual
}

func newRemoveNamespaceCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "remove PREFIX",
		Short: "Remove a namespace",
		Long: "Remove a namespace. Its keys then use the settings of the next shorter matching\n" +
			"prefix, or of the cluster. The namespace must contain no keys if that changes\n" +
			"their consistency mode, or if either namespace has --hash-tags. If it would make\n" +
			"them evictable or shorten their TTLs, the command asks for confirmation, unless\n" +
			"you pass --yes.",
		Example: "  unkai namespace remove cart:",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		req := api.NamespaceRequest{Action: "remove", Prefix: args[0]}
		all, _, err := adminclient.Namespaces.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		if ns, parent := findNamespace(&all, req.Prefix); ns != nil && parent != nil {
			// The cluster refuses to move keys into a cache without this consent, which the prompt below obtains.
			req.AllowEviction = !ns.Evict && parent.Evict
			keys := fmt.Sprintf("in namespace %q, %s", parent.Prefix, describeKeys(req.Prefix))
			if err := confirmLossOfKeys(app, opts, keys, ns.NamespaceSettings, parent.NamespaceSettings); err != nil {
				return err
			}
		}
		return changeNamespace(ctx, app, opts, &req)
	})
}

func changeNamespace(ctx context.Context, app *command.App, opts *command.Options, req *api.NamespaceRequest) error {
	ctx, cancel := context.WithTimeout(ctx, adminclient.NamespaceChangeTimeout)
	defer cancel()
	all, body, err := adminclient.ChangeNamespace.Post(ctx, opts.Client, *req)
	if err != nil {
		return err
	}
	return opts.PrintResponse(app, body, formatNamespaces(&all))
}

func formatNamespaces(all *api.NamespaceList) string {
	t := render.NewTable("PREFIX", "R", "W", "KEYS", "BYTES", "TOLERATES", "MODE")
	for _, ns := range all.Namespaces {
		prefix, mode := cmp.Or(ns.Prefix, "(others)"), ns.Mode
		if ns.ModeChanging {
			mode += " (changing)"
		}
		if ns.Siblings {
			mode += ", get returns siblings"
		}
		keys, bytes := "-", "-"
		if all.CountAgeSeconds != nil { // It is nil until all keys have been counted
			keys, bytes = strconv.FormatInt(ns.Keys, 10), humanize.Bytes(ns.Bytes)
		}
		t.AddRow(prefix, ns.R, ns.W, keys, bytes, ns.ToleratedFailures, mode)
	}
	text := t.String()
	for _, ns := range all.Namespaces {
		if flags := api.FormatNamespaceFlags(ns.NamespaceSettings); flags != "" {
			text += render.Wrap(humanize.Printable(cmp.Or(ns.Prefix, "(others)"))+" has "+flags, "  ") + "\n"
		}
	}
	if len(all.Unresponsive) > 0 {
		text += "the counts omit the keys of these unreachable nodes: " + strings.Join(all.Unresponsive, " ") + "\n"
	}
	return text
}
