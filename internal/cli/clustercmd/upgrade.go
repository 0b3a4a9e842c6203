package clustercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newUpgradeCommand(app *command.App) *cobra.Command {
	upgrade := command.NewAdmin(app, &cobra.Command{
		Use:   "upgrade",
		Short: "Show or finish a rolling upgrade",
		Long: "Show the release of each node and the remaining steps of a rolling upgrade.\n\n" +
			"Nodes of this release and the previous one work in one cluster. To upgrade,\n" +
			"restart the nodes one at a time with the new binary. You can roll back the same\n" +
			"way until you run 'unkai upgrade finish'.",
		Example: "  unkai upgrade\n  unkai upgrade finish",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		u, body, err := adminclient.UpgradeStatus.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		return opts.PrintResponse(app, body, formatUpgrade(&u))
	})
	upgrade.AddCommand(newFinishUpgradeCommand(app))
	return upgrade
}

func newFinishUpgradeCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "finish",
		Short: "Finish an upgrade, which prevents a rollback",
		Long: "Finish an upgrade after all nodes run the new release and you no longer need to\n" +
			"roll back. The cluster may then use formats that the earlier release cannot\n" +
			"read. A node of that release can no longer join the cluster or open its data\n" +
			"directories.\n\n" +
			"The exit code is 3 if a node is unreachable or still runs the earlier release.",
		Example: "  unkai upgrade finish\n  unkai upgrade finish --yes",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		if opts.JSON && !opts.Yes {
			return command.ErrJSONNeedsYes
		}
		u, _, err := adminclient.UpgradeStatus.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		isPending := u.FeatureLevel < u.NextLevel
		ready := isPending && len(u.Blockers()) == 0
		if !opts.JSON && (!ready || !opts.Yes) {
			if err := app.Printf("%s", formatUpgrade(&u)); err != nil {
				return err
			}
		}
		if isPending && !opts.Yes {
			// Do not leave the refusal to the server. If the blocking node has returned since, the server would
			// finish the upgrade, although the operator has not confirmed it.
			if !ready {
				return command.ConflictErrorf("%w: %s", api.ErrConflict, strings.Join(u.Blockers(), "\n"))
			}
			if err := app.Confirm("Finish the upgrade? You cannot roll back afterwards."); err != nil {
				return err
			}
		}
		// The server checks the nodes again, and returns a conflict if one still blocks the upgrade. It changes
		// nothing if the cluster already has this level.
		req := api.FinishUpgradeRequest{FeatureLevel: u.NextLevel}
		_, body, err := adminclient.FinishUpgrade.Post(ctx, opts.Client, req)
		switch {
		case err != nil:
			return err
		case opts.JSON:
			return app.Printf("%s", body)
		case u.FeatureLevel == u.NextLevel:
			return nil // The output above has already said so
		}
		return app.Printf("the upgrade is finished; a rollback now needs a snapshot or a backup\n")
	})
}

// formatUpgrade lists each node's release, followed by the next step.
// The feature level selects the formats that the cluster may write. NextLevel is that of the new release.
func formatUpgrade(u *api.UpgradeStatus) string {
	t := render.NewTable("NODE", "PEER", "RELEASE")
	old := 0
	for _, n := range u.Nodes {
		release := n.Version
		switch {
		case n.FeatureLevel == 0: // The node has not reported
			release = "unreachable"
		case n.FeatureLevel < u.NextLevel || u.IsEarlier(n.Version):
			release = strings.TrimSpace("earlier " + n.Version)
			old++
		}
		t.AddRow(n.Node, n.Peer, release)
	}
	gateways := ""
	if len(u.OldGateways) > 0 {
		gateways = "\n" + formatOldGateways(u.OldGateways)
	}
	next := "all nodes run the same release; you can roll back until you run:\nunkai upgrade finish"
	switch missing := u.Blockers(); {
	case old > 0:
		next = fmt.Sprintf("%d of %d nodes run an earlier release: restart them one at a time with the new\n"+
			"binary. You can roll back the same way", old, len(u.Nodes))
	case len(missing) > 0:
		next = render.Wrap(strings.Join(missing, "\n"), "  ")
	case len(u.OldGateways) > 0:
		next = "the gateways above run an earlier release: restart them with the new binary"
	case u.FeatureLevel == u.NextLevel:
		next = "no upgrade is pending"
	}
	return fmt.Sprintf("%s%s\n%s\n", t, gateways, next)
}

func formatOldGateways(all []api.Gateway) string {
	t := render.NewTable("GATEWAY", "ADDRESS", "RELEASE")
	for i := range all {
		release := "earlier"
		if r := all[i].Report; r != nil {
			release += " " + r.Version
		}
		t.AddRow(humanize.Printable(all[i].Name()), all[i].Address, humanize.Printable(release))
	}
	return t.String()
}
