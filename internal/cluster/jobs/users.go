package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
	"unkai/internal/security/auth"
)

// Users are stored in the topology, so every node and gateway authenticates clients from its own copy. This
// file validates the requests that change them, and commits each one as a topology change.

// Users implements api.Operator. The result includes the password hashes, which the admin API sends only to
// clients with the backup permission.
func (o *Operator) Users(context.Context) (api.Users, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.Users{}, ErrNoTopology
	}
	return describeUsers(&top.UserTable), nil
}

func describeUsers(table *topology.UserTable) api.Users {
	out := api.Users{
		AuthRequired:  table.AuthRequired,
		Users:         make([]api.User, 0, len(table.Users)),
		AdmittedHosts: table.AdmittedHosts,
		Hashes:        map[string]string{},
	}
	for _, u := range table.Users {
		user := api.User{
			Name:        u.Name,
			Permissions: u.Permissions.Names(),
			Prefixes:    []string{},
			HasPassword: u.PasswordHash != "",
		}
		for _, p := range u.Prefixes {
			user.Prefixes = append(user.Prefixes, string(p))
		}
		out.Users = append(out.Users, user)
		if u.PasswordHash != "" {
			out.Hashes[u.Name] = u.PasswordHash
		}
	}
	return out
}

// ChangeUsers implements api.Operator. It waits until the reachable members have the change.
func (o *Operator) ChangeUsers(ctx context.Context, req api.UserRequest) (api.Users, error) {
	change, err := o.planUserChange(ctx, req)
	if err != nil {
		return api.Users{}, err
	}
	top, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, err := change(t)
		return next, classifyUserError(err)
	})
	if err != nil {
		return api.Users{}, err
	}
	o.awaitPropagation(ctx, &top.View)
	return describeUsers(&top.UserTable), nil
}

// planUserChange returns the topology change for req. The action "require" makes authentication mandatory, and "open"
// accepts anonymous clients. Both first need the state of other nodes.
//
// An admitted host may run a node or gateway without credentials. Unless the peer port demands credentials, "require"
// admits the hosts of the running gateways, so that they keep their access.
func (o *Operator) planUserChange(ctx context.Context, req api.UserRequest) (change topology.Edit, err error) {
	switch req.Action {
	case "require":
		hosts := o.cfg.ListHostsToKeep(ctx)
		return func(t *topology.Topology) (topology.Topology, error) {
			next, err := t.SetAuthRequired(true)
			next.AdmitHosts(hosts)
			return next, err
		}, nil
	case "open":
		open := func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(false) }
		return open, o.cfg.CheckMayOpen(ctx)
	case "admit-hosts", "revoke-hosts":
		change, err = o.parseHostsRequest(ctx, req)
	default:
		change, err = parseUserRequest(req)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
	}
	return change, nil
}

func (o *Operator) parseHostsRequest(ctx context.Context, req api.UserRequest) (topology.Edit, error) {
	var hosts []string
	for _, text := range req.Hosts {
		host, err := auth.NormalizeHost(text)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, host)
	}
	if req.Action == "revoke-hosts" {
		return func(t *topology.Topology) (topology.Topology, error) { return revokeHosts(t, hosts) }, nil
	}
	if req.GatewayHosts {
		hosts = append(hosts, o.cfg.ListGatewayHosts(ctx)...)
	}
	return func(t *topology.Topology) (topology.Topology, error) {
		return t.SetAdmittedHosts(slices.Concat(t.AdmittedHosts, hosts))
	}, nil
}

// revokeHosts fails for a host without an entry of its own, because a range may still admit it.
func revokeHosts(t *topology.Topology, hosts []string) (topology.Topology, error) {
	for _, host := range hosts {
		if !slices.Contains(t.AdmittedHosts, host) {
			const text = "%w: %s is not an entry of the admitted hosts; 'unkai user list' shows them"
			return topology.Topology{}, fmt.Errorf(text, api.ErrConflict, host)
		}
	}
	isRevoked := func(host string) bool { return slices.Contains(hosts, host) }
	return t.SetAdmittedHosts(slices.DeleteFunc(slices.Clone(t.AdmittedHosts), isRevoked))
}

// parseUserRequest validates a request about one user, and returns the topology change that applies it. It hashes the
// password first, so that a retry of the change does not hash it again.
// The action "allow" replaces a user's permissions or prefixes.
func parseUserRequest(req api.UserRequest) (topology.Edit, error) {
	u := topology.User{Name: req.Name}
	var err error
	if req.Action == "add" || req.Action == "allow" {
		if u.Permissions, err = access.ParsePermissions(req.Permissions); err != nil {
			return nil, err
		}
		for _, p := range req.Prefixes {
			if strings.ContainsRune(p, utf8.RuneError) {
				return nil, errors.New("a prefix is not valid UTF-8")
			}
			u.Prefixes = append(u.Prefixes, []byte(p))
		}
	}
	if req.PasswordHash != "" {
		if req.Action != "add" || req.Password != "" {
			return nil, errors.New("password_hash is only valid when adding a user without a password field")
		}
		if err := auth.ValidateHash(req.PasswordHash); err != nil {
			return nil, err
		}
		u.PasswordHash = req.PasswordHash
	}
	if req.Action == "password" || (req.Action == "add" && req.Password != "") {
		if u.PasswordHash, err = auth.HashPassword(req.Password); err != nil {
			return nil, err
		}
	}
	switch req.Action {
	case "add":
		return func(t *topology.Topology) (topology.Topology, error) {
			if t.User(u.Name) != nil {
				return topology.Topology{}, fmt.Errorf("%w: user %s already exists", api.ErrConflict, u.Name)
			}
			return t.SetUser(u)
		}, nil
	case "allow", "password":
		return func(t *topology.Topology) (topology.Topology, error) {
			old := t.User(u.Name)
			if old == nil {
				return topology.Topology{}, fmt.Errorf("%q: %w", u.Name, topology.ErrNoUser)
			}
			next := *old
			if req.Action == "password" {
				next.PasswordHash = u.PasswordHash
				return t.SetUser(next)
			}
			if req.Permissions != nil {
				next.Permissions = u.Permissions
			}
			if req.Prefixes != nil {
				next.Prefixes = u.Prefixes
			}
			return t.SetUser(next)
		}, nil
	case "remove":
		return func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser(u.Name) }, nil
	}
	const actions = "add, allow, password, remove, require, open, admit-hosts or revoke-hosts"
	return nil, fmt.Errorf("unknown action %q: must be %s", req.Action, actions)
}

// classifyUserError returns api.ErrConflict if the cluster's state prevents the change, and api.ErrBadRequest
// for other errors.
func classifyUserError(err error) error {
	if errors.Is(err, api.ErrConflict) {
		return err
	}
	return classifyError(err, topology.ErrNoOperator, topology.ErrLastOperator)
}
