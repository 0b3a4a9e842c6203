package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newUserCommand(app *command.App) *cobra.Command {
	return command.NewGroup(&cobra.Command{
		Use:   "user",
		Short: "Manage users, permissions and authentication",
		Long: `A user has a name, a password or client certificate, and permissions. Until you
run 'unkai user require', clients that do not log in have all permissions if
they are on the server's host, or if the server has --trusted-network. See
docs/SECURITY.md for how clients log in.`,
		Example: `  unkai user add ops --can operate,read,write --save ops.login
  unkai user add app --can read,write --prefix cart: --save app.login
  unkai user require`,
	},
		newAddUserCommand(app), newAllowCommand(app), newPasswordCommand(app), newListUsersCommand(app),
		newRemoveUserCommand(app), newRequireCommand(app), newOpenCommand(app),
		newAdmitHostsCommand(app), newRevokeHostsCommand(app),
	)
}

const permissionsHelp = "permissions: read, write, monitor, operate, backup\n(operate changes the cluster and its users)"

func newAddUserCommand(app *command.App) *cobra.Command {
	req := api.UserRequest{Action: "add"}
	var password passwordFlags
	var certificate, ifNotExists bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user and print its password",
		Long: `Add a user and print NAME:PASSWORD, the format of a --login file. The password
is generated on this machine. The cluster stores only its bcrypt hash.

With --save the login goes to a private file instead, and the command is safe to
repeat. A shell redirection is not: it empties the file before the command runs.

The exit code is 3 if the user exists. With --if-not-exists it is 0 if the user
has these permissions and prefixes, and the password in --password-file or
--save, if given. The command then prints no login.`,
		Example: "  unkai user add app --can read,write --prefix cart: --save app.login\n  unkai user add prometheus --can monitor --save prometheus.login",
		Args:    cobra.ExactArgs(1),
	}
	command.NewAdmin(app, cmd,
		func(ctx context.Context, opts *command.Options, args []string) (err error) {
			req.Name = args[0]
			switch {
			case !certificate:
				err = setPassword(ctx, app, opts, &req, password)
			case password != passwordFlags{}:
				return command.UsageErrorf("certificate: cannot be combined with --password-file or --save")
			default:
				var all *api.Users
				if all, err = changeUsers(ctx, app, opts.Client, &req); err == nil && opts.JSON {
					err = app.PrintJSON(all)
				}
			}
			if ifNotExists && command.IsConflict(err) {
				return acceptExistingUser(ctx, app, opts, &req, password, err)
			}
			if err == nil && !cmd.Flags().Changed("can") {
				app.PrintErr("No --can was given, so %s has the permissions %s.\n",
					req.Name, strings.Join(req.Permissions, ","))
			}
			return err
		})
	cmd.Flags().StringSliceVar(&req.Permissions, "can", []string{"read", "write"}, permissionsHelp)
	cmd.Flags().StringSliceVar(&req.Prefixes, "prefix", nil,
		"limit read and write to keys with these prefixes\n(default: all keys)")
	password.addFlags(cmd)
	addIfNotExistsFlag(cmd, &ifNotExists, "user")
	cmd.Flags().BoolVar(&certificate, "certificate", false,
		"set no password: clients present a certificate\nwhose common name is NAME")
	return cmd
}

func newPasswordCommand(app *command.App) *cobra.Command {
	var password passwordFlags
	cmd := &cobra.Command{
		Use:   "passwd NAME",
		Short: "Change a user's password and print it",
		Long: `Change a user's password and print NAME:PASSWORD. Clients that logged in with
the old password must log in again. To rotate a password without downtime, add a
second user, switch the application to it, and remove the first. The command
asks for confirmation if the user has clients.

If you lose the operator's password, use the file "login" in a node's data
directory with --login. Only that node accepts it.`,
		Example: "  unkai user passwd app --save app.login\n  unkai user passwd ops --login /var/lib/unkai/login",
		Args:    cobra.ExactArgs(1),
	}
	command.NewAdmin(app, cmd, func(ctx context.Context, opts *command.Options, args []string) error {
		if err := confirmLockout(ctx, app, opts, args[0]); err != nil {
			return err
		}
		return setPassword(ctx, app, opts, &api.UserRequest{Action: "password", Name: args[0]}, password)
	})
	password.addFlags(cmd)
	return cmd
}

func newAllowCommand(app *command.App) *cobra.Command {
	var can, prefixes []string
	var allKeys bool
	cmd := &cobra.Command{
		Use:   "allow NAME",
		Short: "Change a user's permissions",
		Long: `Change a user's permissions, key prefixes or both. Each flag replaces the
current setting. A setting that is not on the command line stays unchanged. The
change also applies to open connections.`,
		Example: "  unkai user allow app --can read\n  unkai user allow app --prefix cart:,stock:\n  unkai user allow app --all-keys",
		Args:    cobra.ExactArgs(1),
	}
	command.NewAdmin(app, cmd,
		func(ctx context.Context, opts *command.Options, args []string) error {
			// The environment is ignored: UNKAI_PREFIX may be set for a gateway.
			given := cmd.Flags().Changed
			allKeys = allKeys && given("all-keys")
			switch {
			case allKeys && given("prefix"):
				return command.UsageErrorf("all-keys: cannot be combined with --prefix")
			case !allKeys && !given("prefix") && !given("can"):
				return command.UsageErrorf("nothing to change: pass --can, --prefix or --all-keys")
			}
			req := api.UserRequest{Action: "allow", Name: args[0]}
			if given("can") {
				req.Permissions = can
			}
			if given("prefix") {
				req.Prefixes = prefixes
			} else if allKeys {
				req.Prefixes = []string{} // An empty list means all keys, whereas nil keeps the prefixes
			}
			return changeAndPrintUsers(ctx, app, opts, &req)
		})
	cmd.Flags().StringSliceVar(&can, "can", nil, permissionsHelp)
	cmd.Flags().StringSliceVar(&prefixes, "prefix", nil, "limit read and write to keys with these prefixes")
	cmd.Flags().BoolVar(&allKeys, "all-keys", false, "give access to all keys instead of only to some prefixes")
	return cmd
}

func fetchUser(ctx context.Context, client adminclient.Client, name string) (*api.User, error) {
	all, _, err := adminclient.Users.Get(ctx, client)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all.Users, func(u api.User) bool { return u.Name == name })
	if i < 0 {
		return nil, command.UsageErrorf("%q: there is no such user", name)
	}
	return &all.Users[i], nil
}

func newRemoveUserCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:     "remove NAME",
		Short:   "Remove a user",
		Long:    "Remove a user. Its open connections lose all permissions. The command asks for\nconfirmation if the user has clients.",
		Example: "  unkai user remove app",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		if err := confirmLockout(ctx, app, opts, args[0]); err != nil {
			return err
		}
		return changeAndPrintUsers(ctx, app, opts, &api.UserRequest{Action: "remove", Name: args[0]})
	})
}

// confirmLockout asks before a change that would lock out the clients of a user, if it has any.
func confirmLockout(ctx context.Context, app *command.App, opts *command.Options, name string) error {
	if opts.Yes {
		return nil
	}
	all, _, err := adminclient.Users.Get(ctx, opts.Client)
	i := slices.IndexFunc(all.Users, func(u api.User) bool { return u.Name == name })
	if err != nil || i < 0 || len(all.Users[i].Clients) == 0 {
		return err
	}
	app.PrintErr("%s", formatUserClients(all.Users[i:i+1]))
	return app.Confirm("These clients will be locked out. Continue?")
}

// formatUserClients returns a line for each user that has clients.
func formatUserClients(users []api.User) (text string) {
	for _, u := range users {
		var places []string
		connections := 0
		for _, c := range u.Clients {
			places = append(places, string(c.Process.Kind)+" "+cmp.Or(c.Process.Name, c.Process.ID))
			connections += c.Connections
		}
		state := "has logged in within five minutes"
		if connections > 0 {
			state = "has " + humanize.Plural(connections, "connection")
		}
		if places != nil {
			line := fmt.Sprintf("%s %s, at %s", u.Name, state, humanize.ShortList(places))
			text += render.Wrap(humanize.Printable(line), "  ") + "\n"
		}
	}
	return text
}

func newRequireCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "require",
		Short: "Require clients to authenticate",
		Long: `Reject memcached, Redis and HTTP clients that do not authenticate. Only GET /,
/healthz and /readyz stay open. Afterwards, unkai commands need --login.

New nodes and gateways on other hosts then need a peer key or certificate.
Members stay, and the hosts of the running gateways are admitted without a key.

The exit code is 3 if no user has both a password and the operate permission.`,
		Example: "  unkai user require",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		if !opts.Yes {
			if err := app.Confirm("Reject all clients that do not authenticate?"); err != nil {
				return err
			}
		}
		return changeAndPrintUsers(ctx, app, opts, &api.UserRequest{Action: "require"})
	})
}

func newOpenCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "open",
		Short: "Stop requiring authentication",
		Long: `Undo 'unkai user require'. Clients that do not log in have all permissions if
they are on the server's host, or if the server has --trusted-network.

The exit code is 3 if a node has --initial-users.`,
		Example: "  unkai user open",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		return changeAndPrintUsers(ctx, app, opts, &api.UserRequest{Action: "open"})
	})
}

func newListUsersCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List users and their permissions",
		Long:    "List the users, their permissions, and whether anonymous clients are accepted.\nIt also shows where each user has memcached or Redis clients.",
		Example: "  unkai user list",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		all, body, err := adminclient.Users.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		warnOpenPeerPort(app, &all)
		text := formatUsers(&all)
		if clients := formatUserClients(all.Users); clients != "" {
			text += "\n" + clients
		}
		return opts.PrintResponse(app, body, text)
	})
}

// changeUsers applies a change and warns if permissions can still be bypassed.
func changeUsers(
	ctx context.Context, app *command.App, client adminclient.Client, req *api.UserRequest,
) (*api.Users, error) {
	all, _, err := adminclient.ChangeUser.Post(ctx, client, *req)
	if err != nil {
		return nil, err
	}
	isAboutUser := req.Name != ""
	if !all.AuthRequired && isAboutUser && len(all.Users) > 0 {
		app.PrintErr("Clients that do not log in still have all permissions on the server's host, and\n" +
			"with --trusted-network. When all your clients log in, run: unkai user require\n")
	}
	if req.Action == "require" {
		warnOpenPeerPort(app, &all)
	}
	return &all, nil
}

func warnOpenPeerPort(app *command.App, all *api.Users) {
	if all.AuthRequired && all.OpenPeerPort {
		app.PrintErr(`Warning: nodes do not authenticate each other. A process on a node's host, on an
admitted host or with a member's ID can read and change all keys. Restart
all nodes with --peer-key or --tls-ca, and without "peer" in --tls-optional.
`)
	}
}

func changeAndPrintUsers(ctx context.Context, app *command.App, opts *command.Options, req *api.UserRequest) error {
	all, err := changeUsers(ctx, app, opts.Client, req)
	if err != nil {
		return err
	}
	return app.PrintResult(opts.JSON, all, formatUsers(all))
}

func formatUsers(all *api.Users) string {
	t := render.NewTable("USER", "PERMISSIONS", "KEYS", "LOGIN")
	for _, u := range all.Users {
		keys, method := strings.Join(u.Prefixes, " "), "password"
		if len(u.Prefixes) == 0 {
			keys = "all"
		}
		if !u.HasPassword {
			method = "certificate"
		}
		t.AddRow(u.Name, strings.Join(u.Permissions, ","), keys, method)
	}
	if !all.AuthRequired {
		t.AddRow("(anonymous)", "all", "all", "-")
	}
	if len(all.AdmittedHosts) == 0 {
		return t.String()
	}
	hosts := "Hosts that may run a node or gateway without a key: " + strings.Join(all.AdmittedHosts, " ")
	return t.String() + "\n" + render.Wrap(hosts, "  ") + "\n"
}
