package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"unkai/internal/textfile"
)

// login holds the credentials of a command. They come from a file, because other users of the
// machine can read a command line.
type login struct {
	name, password string
	// warnNoUsers reports that the cluster has no users, so that the credentials are not sent.
	warnNoUsers func()

	firstRequest sync.Once
	address      string // of the first HTTP request, which the operator chose
	secure       bool   // that address started with https://
}

const (
	loginFlag = "login"
	// maxLoginFile limits how much of a login or password file is read.
	maxLoginFile = 64 << 10
)

type loginKey struct{}

// loginOf returns the credentials of the command that ctx belongs to.
func loginOf(ctx context.Context) (l *login, given bool) {
	l, given = ctx.Value(loginKey{}).(*login)
	return l, given
}

// introduced adds the --login flag to a command.
func (o *app) introduced(cmd *cobra.Command) *cobra.Command {
	file := cmd.Flags().String(loginFlag, "", "file with the NAME:PASSWORD to authenticate with")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path := *file
		if path == "" {
			path, _ = o.env(envName(loginFlag))
		}
		if path != "" {
			l, err := readLogin(path)
			if err != nil {
				return usageError{fmt.Errorf("login: %w", err)}
			}
			l.warnNoUsers = sync.OnceFunc(func() { o.printErr("Warning: the server has no users, so --login is not used.\n") })
			cmd.SetContext(context.WithValue(cmd.Context(), loginKey{}, l))
		}
		return run(cmd, args)
	}
	return cmd
}

// readLogin reads NAME:PASSWORD from the first line of a file.
func readLogin(path string) (*login, error) {
	line, err := readFirstLine(path)
	if errors.Is(err, errEmptyFile) {
		return nil, fmt.Errorf("%w: to set a new password, run unkai user passwd NAME --save FILE", err)
	}
	if err != nil {
		return nil, err
	}
	name, password, ok := strings.Cut(line, ":")
	if !ok || name == "" || password == "" || strings.ContainsAny(name, " \t") {
		return nil, fmt.Errorf("the first line of %s must be NAME:PASSWORD, as printed by unkai user add", path)
	}
	return &login{name: name, password: password}, nil
}

var errEmptyFile = errors.New("is empty")

// readFirstLine returns the first line of a text file. A blank first line is an error.
func readFirstLine(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxLoginFile+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return "", err
	}
	if len(text) > maxLoginFile {
		return "", fmt.Errorf("%s is larger than %d KiB: expected a file with one line", path, maxLoginFile>>10)
	}
	if text, err = textfile.Decode(text); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	line := text
	if end := bytes.IndexAny(text, "\r\n"); end >= 0 {
		line = text[:end]
	}
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		return "", fmt.Errorf("%s %w", path, errEmptyFile)
	case len(bytes.TrimSpace(line)) == 0:
		return "", fmt.Errorf("the first line of %s is empty", path)
	case bytes.IndexByte(line, 0) >= 0:
		return "", fmt.Errorf("%s contains NUL bytes: save it as UTF-8", path)
	}
	return string(line), nil
}

// isSingleNode reports whether l is the login file of a data directory, which only that node accepts.
// No username starts with @.
func (l *login) isSingleNode() bool { return strings.HasPrefix(l.name, "@") }

var errSingleNode = errors.New("login: the login file of a data directory is valid only at its own node: pass that node's address alone, or log in as a user (unkai user add)")

// checkDestination guards the credentials when a command moves on from the address that the operator
// chose to nodes that it discovered. It returns whether the request must use TLS.
func (l *login) checkDestination(address string, secure bool) (bool, error) {
	l.firstRequest.Do(func() { l.address, l.secure = address, secure })
	if l.isSingleNode() && address != l.address {
		return false, errSingleNode
	}
	return secure || l.secure, nil
}

// loginAddresses returns those of a cluster's addresses that accept the command's credentials. The
// first address is the one that the operator chose.
func loginAddresses(ctx context.Context, addresses []string) []string {
	if l, given := loginOf(ctx); given && l.isSingleNode() {
		return addresses[:1]
	}
	return addresses
}

// loginFunc opens an authenticated connection to a memcached port with dial.
type loginFunc = func(dial func() (net.Conn, error)) (net.Conn, error)

// memcachedLogin returns the function that authenticates connections to endpoints, or nil without --login.
func memcachedLogin(ctx context.Context, endpoints []string) (loginFunc, error) {
	l, err := loginFor(ctx, endpoints)
	if l == nil {
		return nil, err
	}
	return l.connect, nil
}

// httpLogin returns the function that authenticates requests to addresses, or nil without --login.
func httpLogin(ctx context.Context, addresses []string) (func(*http.Request), error) {
	l, err := loginFor(ctx, addresses)
	if l == nil {
		return nil, err
	}
	return func(r *http.Request) { r.SetBasicAuth(l.name, l.password) }, nil
}

// loginFor returns the command's credentials, if any, provided that they may go to all addresses.
func loginFor(ctx context.Context, addresses []string) (*login, error) {
	l, given := loginOf(ctx)
	if given && l.isSingleNode() && slices.ContainsFunc(addresses, func(a string) bool { return a != addresses[0] }) {
		return nil, usageError{errSingleNode}
	}
	return l, nil
}
