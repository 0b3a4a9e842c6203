package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/api"
)

// passwordFlags are the files that a new password is read from and saved to.
type passwordFlags struct{ from, save string }

func (p *passwordFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.from, "password-file", "", "read the password from the first line of this file")
	cmd.Flags().StringVar(&p.save, "save", "", "write the login to this file (mode 0600) instead\nof printing it")
}

// newPassword is the JSON output of user add and user passwd.
type newPassword struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"`
	File     string `json:"file,omitempty"`
}

// setPassword adds a user or changes its password, and prints or saves the login.
func (o *outside) setPassword(ctx context.Context, address string, asJSON bool, w *api.UserRequest, p passwordFlags) (err error) {
	if w.Password = rand.Text(); p.from != "" {
		if w.Password, err = firstLine(p.from); err != nil {
			return usageError{fmt.Errorf("password-file: %w", err)}
		}
	}
	if p.save != "" {
		err = o.saveLogin(ctx, address, w, p)
	} else {
		_, err = o.changeUsers(ctx, address, w)
	}
	switch {
	case errors.As(err, new(conflict)) && w.Action == "add":
		if _, missing := fetchUser(ctx, address, w.Name); missing == nil {
			err = fmt.Errorf("%w\nTo change its permissions, run unkai user allow. If its login file is lost or empty, run unkai user passwd %s --save FILE", err, w.Name)
		}
		return err
	case err != nil:
		return err
	case asJSON && p.save != "":
		return o.printJSON(newPassword{Name: w.Name, File: p.save})
	case asJSON:
		return o.printJSON(newPassword{Name: w.Name, Password: w.Password})
	case p.save != "":
		return o.print("The login of %s is in %s\n", w.Name, p.save)
	}
	return o.print("%s:%s\n", w.Name, w.Password)
}

// saveLogin applies w and writes the login to p.save. The password is on disk before the cluster
// changes, and the old file is replaced only afterwards, so no failure loses a valid password.
func (o *outside) saveLogin(ctx context.Context, address string, w *api.UserRequest, p passwordFlags) error {
	if info, err := os.Stat(p.save); err == nil && !info.Mode().IsRegular() {
		return usageError{fmt.Errorf("save: %s is not a regular file", p.save)}
	}
	saved, err := readLogin(p.save)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, errEmptyFile):
	case err != nil:
		return usageError{fmt.Errorf("save: not overwriting an existing file: %w", err)}
	case saved.name != w.Name:
		return usageError{fmt.Errorf("save: not overwriting %s, which holds another user's login", p.save)}
	case w.Action == "add":
		if p.from != "" && saved.password != w.Password {
			return usageError{fmt.Errorf("save: not overwriting %s, which holds another password", p.save)}
		}
		w.Password = saved.password
		if _, err = o.changeUsers(ctx, address, w); errors.As(err, new(conflict)) && userMatches(ctx, address, w) {
			return nil
		}
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(p.save), filepath.Base(p.save)+".new-")
	if err != nil {
		return fmt.Errorf("save: %w", err)
	}
	_, err = fmt.Fprintf(f, "%s:%s\n", w.Name, w.Password)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("save: %w", err), os.Remove(f.Name()))
	}
	// This read fails if the node is down or rejects the operator. Then nothing can have changed.
	if _, err := page(ctx, address, usersPage, new(api.Users)); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	_, err = o.changeUsers(ctx, address, w)
	if errors.As(err, new(conflict)) || errors.As(err, new(usageError)) {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err == nil {
		err = os.Rename(f.Name(), p.save)
	}
	if err != nil {
		return fmt.Errorf("%w\nThe change may have been applied. The new login is in %s", err, f.Name())
	}
	return nil
}

// userMatches reports whether the user that w would add exists with that password and those permissions.
func userMatches(ctx context.Context, address string, w *api.UserRequest) bool {
	same := func(a, b []string) bool {
		return slices.Equal(slices.Compact(slices.Sorted(slices.Values(a))), slices.Compact(slices.Sorted(slices.Values(b))))
	}
	user, err := fetchUser(ctx, address, w.Name)
	if err != nil || !same(user.Permissions, w.Permissions) || !same(user.Prefixes, w.Prefixes) {
		return false
	}
	ctx = context.WithValue(ctx, loginKey{}, &login{name: w.Name, password: w.Password})
	r, err := fetch(ctx, http.MethodGet, address, usersPage, nil)
	return err == nil && (r.status == http.StatusOK || r.status == http.StatusForbidden)
}
