package auth

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

// This file reads and writes a text file that lists users with their permissions and password hashes.
// 'unkai serve' reads it at startup (--initial-users). Only a cluster that does not yet require authentication gets
// these users.

// FormatUser returns a user's line for ParseUsers.
func FormatUser(name string, permissions access.Permission, hash string) string {
	return name + ":" + permissions.String() + ":" + hash + "\n"
}

// ParseUsers parses lines of the form NAME:PERMISSIONS:BCRYPT_HASH. It skips blank lines and comments.
// Its errors do not quote a line, which may hold a password by mistake.
func ParseUsers(text string) ([]topology.User, error) {
	var users []topology.User
	isListed := map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		u, err := parseUser(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		if isListed[u.Name] {
			return nil, fmt.Errorf("line %d: user %q is listed twice", i+1, u.Name)
		}
		isListed[u.Name] = true
		users = append(users, u)
	}
	if len(users) == 0 {
		return nil, errors.New("the file lists no user")
	}
	return users, nil
}

func parseUser(line string) (topology.User, error) {
	fields := strings.Split(line, ":")
	if len(fields) != 3 {
		return topology.User{}, errors.New("must be NAME:PERMISSIONS:BCRYPT_HASH")
	}
	if err := ValidateHash(fields[2]); err != nil {
		return topology.User{}, err
	}
	permissions, err := access.ParsePermissions(strings.Split(fields[1], ","))
	if err != nil {
		return topology.User{}, err
	}
	return topology.User{Name: fields[0], Permissions: permissions, PasswordHash: fields[2]}, nil
}

// MatchesHash reports whether hash belongs to password.
func MatchesHash(hash, password string) bool {
	return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
}
