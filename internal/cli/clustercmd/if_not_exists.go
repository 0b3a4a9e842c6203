package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/topology"
)

// --if-not-exists makes the commands that create a user, an index or a namespace safe to repeat. They then
// succeed if the object exists as requested, and still fail if it exists with other settings.

func addIfNotExistsFlag(cmd *cobra.Command, value *bool, what string) {
	cmd.Flags().BoolVar(value, command.IfNotExistsFlag, false,
		"succeed without a change if the "+what+" already exists with the same settings")
}

// acceptExistingUser handles the conflict that adding a user returned. It succeeds if the user
// exists as req and p describe it. It compares the password only if a file supplies one.
func acceptExistingUser(
	ctx context.Context, app *command.App, opts *command.Options, req *api.UserRequest, p passwordFlags, conflict error,
) error {
	user, err := fetchUser(ctx, opts.Client, req.Name)
	if err != nil {
		return conflict
	}
	differs := func(format string, args ...any) error {
		return command.ConflictErrorf("user %s already exists, but %s", req.Name, fmt.Sprintf(format, args...))
	}
	switch {
	case !isSameSet(user.Permissions, req.Permissions):
		return differs("has the permissions %s; change them with 'unkai user allow'",
			strings.Join(user.Permissions, ","))
	case !isSameSet(user.Prefixes, req.Prefixes):
		return differs("has other key prefixes; see 'unkai user list', and change them with 'unkai user allow'")
	case user.HasPassword && req.Password == "":
		return differs("has a password")
	case !user.HasPassword && req.Password != "":
		return differs("has no password; set one with 'unkai user passwd'")
	case p.save != "": // saveLogin has already accepted a file with the right password
		return differs("%s does not hold its password; run 'unkai user passwd %s --save %[1]s'", p.save, req.Name)
	case p.from != "":
		r, err := opts.Client.WithLogin(&adminclient.Login{Name: req.Name, Password: req.Password}).CheckLogin(ctx)
		if err != nil {
			return err
		}
		if !r.IsAuthenticated() {
			return differs("does not accept the password in %s; change it with 'unkai user passwd'", p.from)
		}
	}
	app.PrintNote("user %s already exists with these settings; nothing was changed", req.Name)
	if opts.JSON {
		return app.PrintJSON(passwordOutput{Name: req.Name})
	}
	return nil
}

func isSameSet(a, b []string) bool {
	sortedA := slices.Compact(slices.Sorted(slices.Values(a)))
	sortedB := slices.Compact(slices.Sorted(slices.Values(b)))
	return slices.Equal(sortedA, sortedB)
}

// acceptExistingIndex handles the conflict that adding an index returned. If the index exists, it
// returns the list of indexes.
func acceptExistingIndex(
	ctx context.Context, client adminclient.Client, req *api.IndexRequest, conflict error,
) (api.IndexList, []byte, error) {
	all, body, err := adminclient.Indexes.Get(ctx, client)
	if err != nil {
		return api.IndexList{}, nil, err
	}
	isRequested := func(x api.Index) bool { return x.Prefix == req.Prefix && x.Field == req.Field }
	if !slices.ContainsFunc(all.Indexes, isRequested) {
		return api.IndexList{}, nil, conflict
	}
	return all, body, nil
}

// checkExistingNamespace reports whether the namespace of req is already in effect. It returns a
// conflict if the namespace exists with other settings.
func checkExistingNamespace(all *api.NamespaceList, req *api.NamespaceRequest) (exists bool, err error) {
	ns, _ := findNamespace(all, req.Prefix)
	if ns == nil {
		return false, nil
	}
	// The list has the cluster's default even if no operator has created it.
	isUnchangedDefault := req.Prefix == "" && ns.Mode == string(topology.Strong) &&
		ns.NamespaceSettings == (api.NamespaceSettings{})
	if isUnchangedDefault {
		return false, nil
	}
	// R and W are 0 in a request that does not set them.
	quorumDiffers := ns.R != cmp.Or(req.R, ns.R) || ns.W != cmp.Or(req.W, ns.W)
	siblingsDiffer := differs(req.Siblings, ns.Siblings)
	limitsDiffer := differs(req.MaxTTLSeconds, ns.MaxTTLSeconds) || differs(req.MaxBytes, ns.MaxBytes) ||
		differs(req.Evict, ns.Evict)
	placementDiffers := differs(req.Home, ns.Home) || differs(req.Local, ns.Local) || differs(req.HashTags, ns.HashTags)
	if quorumDiffers || siblingsDiffer || limitsDiffer || placementDiffers {
		flags := fmt.Sprintf("--r %d --w %d --siblings=%t %s",
			ns.R, ns.W, ns.Siblings, api.FormatNamespaceFlags(ns.NamespaceSettings))
		return false, command.ConflictErrorf("the namespace for %s already exists with %s; omit --%s to change it",
			describeKeys(req.Prefix), strings.TrimSpace(flags), command.IfNotExistsFlag)
	}
	return !ns.ModeChanging, nil
}

// differs reports whether a request names a value other than the current one.
func differs[T comparable](requested *T, current T) bool {
	return requested != nil && *requested != current
}
