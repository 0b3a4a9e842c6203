package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"unkai"
	"unkai/internal/core/access"
)

// User is somebody whom clients may say to be.
type User struct {
	Name string `json:"name"`
	access.Grant
	// PasswordHash is of the password, by internal/auth; "": a certificate is needed.
	PasswordHash string `json:"hash,omitempty"`
}

const (
	// MaxUsers is how many there can be.
	MaxUsers = 1000
	// userLevel is that of the first release whose nodes heed them.
	userLevel = 2

	maxUserName    = 64
	maxHash        = 128
	maxPrefixes    = 64   // of one user
	maxPrefixBytes = 1024 // all of one user together
)

// Errors of users.
var (
	// ErrUsersUnsupported says that a node of the earlier release may take part still.
	ErrUsersUnsupported = errors.New("the earlier release does not support authentication: upgrade all nodes, run 'unkai upgrade finish' and try again")
	// ErrNoUser says that there is no such user.
	ErrNoUser = errors.New("no such user")
	// ErrLastOperator says that nobody could let anybody in any more.
	ErrLastOperator = errors.New("authentication is required, and no other user has a password and the operate permission; add one first")
	// ErrNoOperator says that names cannot be required yet.
	ErrNoOperator = errors.New("no user has a password and the operate permission, so administrators would be locked out; first add one with --can operate")
)

// User finds one; nil: there is none of that name.
func (t *Topology) User(name string) *User {
	if i, found := t.findUser(name); found {
		return &t.Users[i]
	}
	return nil
}

func (t *Topology) findUser(name string) (int, bool) {
	return slices.BinarySearchFunc(t.Users, name, func(u User, name string) int { return strings.Compare(u.Name, name) })
}

// SetUser is the topology with a user, in the place of the one of that name if there is one.
func (t *Topology) SetUser(u User) (Topology, error) {
	if t.FeatureLevel() < userLevel {
		return Topology{}, fmt.Errorf("topology: %w", ErrUsersUnsupported)
	}
	if err := u.check(); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	next := t.next()
	next.Users = slices.Clone(t.Users)
	at, found := t.findUser(u.Name)
	switch {
	case found:
		next.Users[at] = u
	case len(t.Users) == MaxUsers:
		return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d users", MaxUsers)
	default:
		next.Users = slices.Insert(next.Users, at, u)
	}
	return next, next.checkOperator()
}

// RemoveUser is the topology without one.
func (t *Topology) RemoveUser(name string) (Topology, error) {
	at, found := t.findUser(name)
	if !found {
		return Topology{}, fmt.Errorf("topology: %q: %w", name, ErrNoUser)
	}
	next := t.next()
	if next.Users = slices.Delete(slices.Clone(t.Users), at, at+1); len(next.Users) == 0 {
		next.Users = nil
	}
	return next, next.checkOperator()
}

// SetAuthRequired is the topology in which only users are served, or whoever comes.
func (t *Topology) SetAuthRequired(only bool) (Topology, error) {
	next := t.next()
	next.AuthRequired = only
	if next.checkOperator() != nil {
		return Topology{}, fmt.Errorf("topology: %w", ErrNoOperator)
	}
	return next, nil
}

// checkOperator is an error if nobody could change the users.
func (t *Topology) checkOperator() error {
	if t.AuthRequired && !slices.ContainsFunc(t.Users, func(u User) bool { return u.Has(access.Operate) && u.PasswordHash != "" }) {
		return fmt.Errorf("topology: %w", ErrLastOperator)
	}
	return nil
}

// check says what is wrong with a user that somebody wants, or that is there. Passwords come
// behind names and a space or a colon.
func (u *User) check() error {
	length := 0
	for _, p := range u.Prefixes {
		length += len(p)
		if len(p) == 0 || len(p) > unkai.MaxKeyLen || slices.ContainsFunc(p, func(c byte) bool { return c <= ' ' || c == 0x7f }) {
			return fmt.Errorf("user %q: invalid key prefix %q: must be 1 to %d bytes, with no spaces or control characters", u.Name, p, unkai.MaxKeyLen)
		}
	}
	switch {
	case u.Name == "" || len(u.Name) > maxUserName || !utf8.ValidString(u.Name) || strings.HasPrefix(u.Name, "@") ||
		strings.ContainsFunc(u.Name, func(r rune) bool { return r == ':' || unicode.IsSpace(r) || !unicode.IsPrint(r) }):
		return fmt.Errorf("invalid username %q: must be 1 to %d bytes of UTF-8, with no spaces, colons or leading @", u.Name, maxUserName)
	case u.Permissions == 0:
		return fmt.Errorf("user %q needs at least one permission", u.Name)
	case len(u.Prefixes) > maxPrefixes || length > maxPrefixBytes:
		return fmt.Errorf("user %q: %d prefixes totaling %d bytes exceed the maximum of %d prefixes or %d bytes", u.Name, len(u.Prefixes), length, maxPrefixes, maxPrefixBytes)
	case len(u.PasswordHash) > maxHash:
		return fmt.Errorf("user %q: invalid password hash", u.Name)
	}
	return nil
}

// validUsers says what is wrong with them all.
func (t *Topology) validUsers() error {
	if len(t.Users) > MaxUsers {
		return fmt.Errorf("%d users exceed the maximum of %d", len(t.Users), MaxUsers)
	}
	if (len(t.Users) > 0 || t.AuthRequired) && t.FeatureLevel() < userLevel {
		return ErrUsersUnsupported
	}
	for i := range t.Users {
		if err := t.Users[i].check(); err != nil {
			return err
		}
		if i > 0 && t.Users[i-1].Name >= t.Users[i].Name {
			return fmt.Errorf("user %q is duplicated or out of order", t.Users[i].Name)
		}
	}
	return nil
}
