package command

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"unkai/internal/base/textfile"
	"unkai/internal/connect/adminclient"
)

const (
	loginFlag    = "login"
	maxLoginFile = 64 << 10 // In bytes; a larger file cannot be a login file
)

// ReadLogin reads NAME:PASSWORD from the first line of a file. Credentials come from a file,
// because other users of the machine can read a command line.
func ReadLogin(path string) (*adminclient.Login, error) {
	line, err := ReadFirstLine(path)
	if errors.Is(err, ErrEmptyFile) {
		return nil, fmt.Errorf("%w: to set a new password, run unkai user passwd NAME --save FILE", err)
	}
	if err != nil {
		return nil, err
	}
	name, password, ok := strings.Cut(line, ":")
	if !ok || name == "" || password == "" || strings.ContainsAny(name, " \t") {
		return nil, fmt.Errorf("the first line of %s must be NAME:PASSWORD, as printed by unkai user add", path)
	}
	return &adminclient.Login{Name: name, Password: password}, nil
}

// ErrEmptyFile reports that a file contains only white space.
var ErrEmptyFile = errors.New("is empty")

// ReadFirstLine returns the first line of a text file. A blank first line is an error.
func ReadFirstLine(path string) (string, error) {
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
		return "", fmt.Errorf("%s %w", path, ErrEmptyFile)
	case len(bytes.TrimSpace(line)) == 0:
		return "", fmt.Errorf("the first line of %s is empty", path)
	case bytes.IndexByte(line, 0) >= 0:
		return "", fmt.Errorf("%s contains NUL bytes: save it as UTF-8", path)
	}
	return string(line), nil
}
