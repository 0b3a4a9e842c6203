package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"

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
	loginFlag    = "login"
	maxLoginFile = 64 << 10
)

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

// loginFunc opens an authenticated connection to a memcached port with dial.
type loginFunc = func(dial func() (net.Conn, error)) (net.Conn, error)

// checkValidAt returns a usage error if l is valid at only one node and the addresses differ.
func (l *login) checkValidAt(addresses []string) error {
	if l.isSingleNode() && slices.ContainsFunc(addresses, func(a string) bool { return a != addresses[0] }) {
		return usageError{errSingleNode}
	}
	return nil
}
