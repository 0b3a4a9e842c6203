package restore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/connect/adminclient"
)

// An open cluster is one that does not require authentication. The limits of namespaces stay pending until the keys
// are restored (limits.go).
//
// t.Client has the command's login, if any. t.admin is the client that changes the settings. It starts without that
// login if the cluster is open and the login's user does not exist yet.

func findUser(s *backup.Settings, name string) *backup.User {
	if i := slices.IndexFunc(s.Users, func(u backup.User) bool { return u.Name == name }); i >= 0 {
		return &s.Users[i]
	}
	return nil
}

// restoreUsers adds the missing users, and reports whether all of them exist now. It never changes
// an existing user, so it cannot undo a password change or lock out the user that runs it.
func (t *Target) restoreUsers(ctx context.Context, want, have *backup.Settings) (complete bool) {
	before := len(t.skipped)
	for _, u := range want.Users {
		switch old := findUser(have, u.Name); {
		case old != nil:
			areHashesKnown := !old.LacksHash() && !u.LacksHash()
			otherHash := old.HasPassword != u.HasPassword || (areHashesKnown && old.PasswordHash != u.PasswordHash)
			if otherHash || !slices.Equal(old.Permissions, u.Permissions) || !slices.Equal(old.Prefixes, u.Prefixes) {
				t.notef("keeping user %q, whose password or permissions differ from the backup", u.Name)
			}
		case u.LacksHash(): // The earliest backups have no hashes
			t.skipped = append(t.skipped, fmt.Errorf(
				"cannot restore user %q: the backup lacks its password hash; create it with 'unkai user add'",
				u.Name))
		default:
			req := api.UserRequest{
				Action:       "add",
				Name:         u.Name,
				Permissions:  u.Permissions,
				Prefixes:     u.Prefixes,
				PasswordHash: u.PasswordHash,
			}
			what := fmt.Sprintf("user %q (%s)", u.Name, humanize.Printable(strings.Join(u.Permissions, ",")))
			err := applySetting(ctx, t, what, adminclient.ChangeUser, req)
			if err != nil {
				t.skipped = append(t.skipped, err)
			}
		}
	}
	return len(t.skipped) == before
}

// requireAuth makes an open cluster require authentication, after making sure that this restore can
// still store keys.
func (t *Target) requireAuth(ctx context.Context) error {
	users, _, err := adminclient.Users.Get(ctx, t.admin)
	if err != nil {
		return err
	}
	isOperator := func(u api.User) bool { return u.HasPassword && slices.Contains(u.Permissions, "operate") }
	if !slices.ContainsFunc(users.Users, isOperator) {
		return errors.New("cannot require authentication: no user has a password and the operate permission; add one with 'unkai user add'")
	}
	if l := t.Client.Login; l != nil {
		err = t.checkLogin(ctx, l, users.Users)
	}
	if err != nil {
		return err
	}
	operator := t.Client
	needsTemporaryUser := operator.Login == nil
	if !needsTemporaryUser && len(t.pendingLimits) > 0 { // ApplyLimits needs the operate permission
		needsTemporaryUser = lacksPermission(users.Users, operator.Login.Name, "operate")
	}
	if needsTemporaryUser {
		if operator.Login, err = t.addTemporaryUser(ctx); err != nil {
			return err
		}
	}
	defer func() { t.admin = operator }() // Later requests need a login.
	return applySetting(ctx, t, "required authentication", adminclient.ChangeUser, api.UserRequest{Action: "require"})
}

// checkLogin returns an error unless the command's credentials are valid and may write.
func (t *Target) checkLogin(ctx context.Context, l *adminclient.Login, users []api.User) error {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	r, err := t.Client.CheckLogin(ctx)
	switch {
	case err != nil:
		return err
	case !r.IsAuthenticated():
		return fmt.Errorf("cannot log in as %q (%s): use the login of a user in the backup, or omit --login",
			l.Name, http.StatusText(r.Status))
	case lacksPermission(users, l.Name, "write"):
		return fmt.Errorf("user %q lacks the write permission: use another login, or omit --login", l.Name)
	}
	return nil
}

func lacksPermission(users []api.User, name, permission string) bool {
	return slices.ContainsFunc(users, func(u api.User) bool {
		return u.Name == name && !slices.Contains(u.Permissions, permission)
	})
}

// nameTemporaryUser returns a name that depends only on the backup, so that a repeated restore can
// remove the user of one that was killed.
func nameTemporaryUser(from *backup.Iterator) string {
	return fmt.Sprintf("unkai-restore-%08x", crc32.ChecksumIEEE(append([]byte(from.Cluster), from.Prefix...)))
}

// addTemporaryUser creates the user that sets the limits, and that stores the keys when no login was
// given. This grants nothing new, because a client of an open cluster has every permission. The
// password exists only in this process.
func (t *Target) addTemporaryUser(ctx context.Context) (*adminclient.Login, error) {
	l := &adminclient.Login{Name: t.temporaryUser, Password: rand.Text()}
	t.notef("using temporary user %s, which is removed at the end", l.Name)
	permissions := []string{"read", "write", "operate"}
	req := api.UserRequest{Action: "add", Name: l.Name, Permissions: permissions, Password: l.Password}
	if _, _, err := adminclient.ChangeUser.Post(context.WithoutCancel(ctx), t.admin, req); err != nil {
		return nil, fmt.Errorf("cannot add a temporary user: %s", err.Error())
	}
	if t.Client.Login == nil {
		t.Loader.Client.Username, t.Loader.Client.Password = l.Name, l.Password
	}
	t.cleanUp = func() error { return t.removeTemporaryUser(context.WithoutCancel(ctx)) }
	return l, nil
}

func (t *Target) removeTemporaryUser(ctx context.Context) error {
	req := api.UserRequest{Action: "remove", Name: t.temporaryUser}
	if _, _, err := adminclient.ChangeUser.Post(ctx, t.admin, req); err != nil {
		return fmt.Errorf("cannot remove the temporary user; run 'unkai user remove %s': %s",
			t.temporaryUser, err.Error())
	}
	return nil
}

// checkAuth returns an error if the backed-up cluster required authentication and the endpoints
// may not. The argument confirmed means that a node has reported that the target requires it.
func (t *Target) checkAuth(ctx context.Context, want *backup.Settings, confirmed bool) error {
	if !want.AuthRequired {
		return nil
	}
	// open is an endpoint that accepts a client without credentials, or "". rejected means that one requires a login.
	open, rejected := t.probeAuth(ctx)
	if confirmed && open != "" { // a gateway learns of the change after the nodes
		pollUntil(ctx, func() bool {
			open, rejected = t.probeAuth(ctx)
			return open == ""
		})
	}
	switch {
	case open != "":
		return fmt.Errorf("the backed-up cluster required authentication, but %s would serve the keys without it: add users and run 'unkai user require' first",
			open)
	case !confirmed && !rejected:
		return errors.New(
			"the backed-up cluster required authentication, and no endpoint confirms that this cluster does")
	}
	return nil
}
