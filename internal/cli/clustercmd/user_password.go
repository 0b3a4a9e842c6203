package clustercmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/atomicfile"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
)

// passwordFlags holds --password-file (from) and --save. Both are paths, or "".
type passwordFlags struct{ from, save string }

func (p *passwordFlags) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.from, "password-file", "", "read the password from the first line of this file")
	cmd.Flags().StringVar(&p.save, "save", "", "write the login to this file (mode 0600) instead\nof printing it")
}

type passwordOutput struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"`
	File     string `json:"file,omitempty"`
}

// setPassword adds a user or changes its password, and prints or saves the login.
func setPassword(
	ctx context.Context, app *command.App, opts *command.Options, req *api.UserRequest, p passwordFlags,
) (err error) {
	req.Password = rand.Text()
	if p.from != "" {
		if req.Password, err = command.ReadFirstLine(p.from); err != nil {
			return command.UsageErrorf("password-file: %w", err)
		}
	}
	if p.save != "" {
		err = saveLogin(ctx, app, opts.Client, req, p)
	} else {
		_, err = changeUsers(ctx, app, opts.Client, req)
	}
	switch {
	case command.IsConflict(err) && req.Action == "add":
		if _, missing := fetchUser(ctx, opts.Client, req.Name); missing == nil {
			err = fmt.Errorf("%w\nTo change its permissions, run unkai user allow. If its login file is lost or empty, run unkai user passwd %s --save FILE",
				err, req.Name)
		}
		return err
	case err != nil:
		return err
	case opts.JSON && p.save != "":
		return app.PrintJSON(passwordOutput{Name: req.Name, File: p.save})
	case opts.JSON:
		return app.PrintJSON(passwordOutput{Name: req.Name, Password: req.Password})
	case p.save != "":
		return app.Printf("The login of %s is in %s\n", req.Name, p.save)
	}
	return app.Printf("%s:%s\n", req.Name, req.Password)
}

// saveLogin applies req and writes the login to p.save. The password is on disk before the cluster
// changes, and the old file is replaced only afterwards, so no failure loses a valid password.
func saveLogin(
	ctx context.Context, app *command.App, client adminclient.Client, req *api.UserRequest, p passwordFlags,
) error {
	if info, err := os.Stat(p.save); err == nil && !info.Mode().IsRegular() {
		return command.UsageErrorf("save: %s is not a regular file", p.save)
	}
	saved, err := command.ReadLogin(p.save)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, command.ErrEmptyFile):
	case err != nil:
		return command.UsageErrorf("save: not overwriting an existing file: %w", err)
	case saved.Name != req.Name:
		return command.UsageErrorf("save: not overwriting %s, which holds another user's login", p.save)
	case req.Action == "add": // An earlier run has saved this user's login, so reuse its password
		if p.from != "" && saved.Password != req.Password {
			return command.UsageErrorf("save: not overwriting %s, which holds another password", p.save)
		}
		req.Password = saved.Password
		_, err = changeUsers(ctx, app, client, req)
		if command.IsConflict(err) && hasMatchingUser(ctx, client, req) {
			return nil
		}
		return err
	}
	f, err := atomicfile.Stage(p.save, 0o600, atomicfile.Text(req.Name+":"+req.Password+"\n"))
	if err != nil {
		return fmt.Errorf("save: %w", err)
	}
	// This read fails if the node is down or rejects the operator. Then nothing can have changed.
	if _, _, err := adminclient.Users.Get(ctx, client); err != nil {
		return errors.Join(err, f.Discard())
	}
	_, err = changeUsers(ctx, app, client, req)
	if command.IsConflict(err) || command.IsUsageError(err) {
		return errors.Join(err, f.Discard())
	}
	if err == nil {
		err = f.Commit()
	}
	if err != nil {
		return fmt.Errorf("%w\nThe change may have been applied. The new login is in %s", err, f.Name())
	}
	return nil
}

// hasMatchingUser reports whether the user that req would add exists with that password and those
// permissions.
func hasMatchingUser(ctx context.Context, client adminclient.Client, req *api.UserRequest) bool {
	user, err := fetchUser(ctx, client, req.Name)
	if err != nil || !isSameSet(user.Permissions, req.Permissions) || !isSameSet(user.Prefixes, req.Prefixes) {
		return false
	}
	r, err := client.WithLogin(&adminclient.Login{Name: req.Name, Password: req.Password}).CheckLogin(ctx)
	return err == nil && r.IsAuthenticated()
}
