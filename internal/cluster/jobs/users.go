package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/auth"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

// Users implements api.Operator.
func (o *Operator) Users(context.Context) (api.Users, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.Users{}, ErrNoTopology
	}
	return describeUsers(top), nil
}

func describeUsers(top *topology.Topology) api.Users {
	out := api.Users{AuthRequired: top.AuthRequired, Users: make([]api.User, 0, len(top.Users)), Hashes: map[string]string{}}
	for _, u := range top.Users {
		user := api.User{Name: u.Name, Permissions: u.Permissions.Names(), Prefixes: []string{}, HasPassword: u.PasswordHash != ""}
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

// ChangeUsers implements api.Operator. All members that can be reached know of the change when
// it returns.
func (o *Operator) ChangeUsers(ctx context.Context, w api.UserRequest) (api.Users, error) {
	change, err := userChange(w)
	if err != nil {
		return api.Users{}, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
	}
	top, err := o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, err := change(t)
		return next, refusedUser(err)
	})
	if err != nil {
		return api.Users{}, err
	}
	o.known(ctx, top)
	return describeUsers(top), nil
}

// userChange is what a wish makes of a topology.
func userChange(w api.UserRequest) (func(*topology.Topology) (topology.Topology, error), error) {
	u := topology.User{Name: w.Name}
	var err error
	if w.Action == "add" || w.Action == "allow" {
		if u.Permissions, err = access.ParsePermissions(w.Permissions); err != nil {
			return nil, err
		}
		for _, p := range w.Prefixes {
			if strings.ContainsRune(p, utf8.RuneError) {
				return nil, errors.New("a prefix is not valid UTF-8")
			}
			u.Prefixes = append(u.Prefixes, []byte(p))
		}
	}
	if w.PasswordHash != "" {
		if w.Action != "add" || w.Password != "" {
			return nil, errors.New("password_hash is only valid when adding a user without a password field")
		}
		if err := auth.ValidateHash(w.PasswordHash); err != nil {
			return nil, err
		}
		u.PasswordHash = w.PasswordHash
	}
	if w.Action == "password" || w.Action == "add" && w.Password != "" {
		if u.PasswordHash, err = auth.HashPassword(w.Password); err != nil {
			return nil, err
		}
	}
	switch w.Action {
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
			if w.Action == "password" {
				next.PasswordHash = u.PasswordHash
				return t.SetUser(next)
			}
			if w.Permissions != nil {
				next.Permissions = u.Permissions
			}
			if w.Prefixes != nil {
				next.Prefixes = u.Prefixes
			}
			return t.SetUser(next)
		}, nil
	case "remove":
		return func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser(u.Name) }, nil
	case "require", "open":
		return func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(w.Action == "require") }, nil
	}
	return nil, fmt.Errorf("unknown action %q: must be add, allow, password, remove, require or open", w.Action)
}

// refusedUser tells whether a change makes no sense, or only cannot be now.
func refusedUser(err error) error {
	switch {
	case err == nil || errors.Is(err, api.ErrConflict):
		return err
	case errors.Is(err, topology.ErrUsersUnsupported), errors.Is(err, topology.ErrNoOperator), errors.Is(err, topology.ErrLastOperator):
		return fmt.Errorf("%w: %s", api.ErrConflict, strings.TrimPrefix(err.Error(), "topology: "))
	}
	return fmt.Errorf("%w: %s", api.ErrBadRequest, strings.TrimPrefix(err.Error(), "topology: "))
}
