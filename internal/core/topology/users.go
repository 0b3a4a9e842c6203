package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
)

// UserTable holds the accounts.
type UserTable struct {
	// Users are sorted by name. AuthRequired makes clients authenticate as one of them.
	Users        []User `json:"users,omitempty"`
	AuthRequired bool   `json:"users_only,omitempty"`
	// AdmittedHosts are the sorted IP addresses and CIDR ranges that may run a node or gateway without credentials.
	AdmittedHosts []string `json:"admitted_hosts,omitempty"`
}

// User is an account that clients can authenticate as.
type User struct {
	Name string `json:"name"`
	access.Grant
	// PasswordHash is computed by internal/security/auth. If it is empty, the user needs a client
	// certificate.
	PasswordHash string `json:"hash,omitempty"`
}

// These limits bound the size of the topology, which every node stores and receives.
const (
	// MaxUsers is the maximum number of users.
	MaxUsers = 1000

	maxAdmittedHosts   = 10_000 // More than the gateways that a node accepts
	maxUsernameLen     = 64
	maxPasswordHashLen = 128
	maxPrefixes        = 64   // Per user
	maxPrefixBytes     = 1024 // Total per user
)

// Errors of users.
var (
	// ErrNoUser reports that the user does not exist.
	ErrNoUser = errors.New("no such user")
	// ErrLastOperator reports that a change would leave no user who can manage users.
	ErrLastOperator = errors.New(
		"authentication is required, and no other user has a password and the operate permission; add one first")
	// ErrNoOperator reports that authentication cannot be required before an operator account
	// exists.
	ErrNoOperator = errors.New("no user has a password and the operate permission, so administrators would be locked out; first add one with --can operate")
)

// User returns the user with the given name, or nil.
func (t *UserTable) User(name string) *User {
	if i, found := t.findUser(name); found {
		return &t.Users[i]
	}
	return nil
}

func (t *UserTable) findUser(name string) (int, bool) {
	return slices.BinarySearchFunc(t.Users, name, func(u User, name string) int {
		return strings.Compare(u.Name, name)
	})
}

// SetUser adds a user, or replaces the user with the same name.
func (t *Topology) SetUser(u User) (Topology, error) {
	if err := u.validate(); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	next := t.cloneNext()
	next.Users = slices.Clone(t.Users)
	i, found := t.findUser(u.Name)
	switch {
	case found:
		next.Users[i] = u
	case len(t.Users) == MaxUsers:
		return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d users", MaxUsers)
	default:
		next.Users = slices.Insert(next.Users, i, u)
	}
	return next, next.checkOperator()
}

// RemoveUser removes a user.
func (t *Topology) RemoveUser(name string) (Topology, error) {
	i, found := t.findUser(name)
	if !found {
		return Topology{}, fmt.Errorf("topology: %q: %w", name, ErrNoUser)
	}
	next := t.cloneNext()
	next.Users = slices.Delete(slices.Clone(t.Users), i, i+1)
	if len(next.Users) == 0 {
		next.Users = nil
	}
	return next, next.checkOperator()
}

// SetAuthRequired sets whether clients must authenticate.
func (t *Topology) SetAuthRequired(required bool) (Topology, error) {
	next := t.cloneNext()
	next.AuthRequired = required
	if next.checkOperator() != nil {
		return Topology{}, fmt.Errorf("topology: %w", ErrNoOperator)
	}
	return next, nil
}

// RequireAuthWith requires authentication, and adds those of the users that do not exist.
func (t *Topology) RequireAuthWith(users []User) (Topology, error) {
	next := *t
	for _, u := range users {
		if next.User(u.Name) != nil {
			continue
		}
		withUser, err := next.SetUser(u)
		if err != nil {
			return Topology{}, err
		}
		next.UserTable = withUser.UserTable
	}
	return next.SetAuthRequired(true)
}

// AdmitHosts adds to the AdmittedHosts of a topology that is not committed yet.
func (t *Topology) AdmitHosts(hosts []string) {
	all := slices.Concat(t.AdmittedHosts, hosts)
	slices.Sort(all)
	t.AdmittedHosts = slices.Compact(all)
}

// SetAdmittedHosts replaces AdmittedHosts.
func (t *Topology) SetAdmittedHosts(hosts []string) (Topology, error) {
	next := t.cloneNext()
	next.AdmittedHosts = nil
	next.AdmitHosts(hosts)
	return next, next.validateUsers()
}

// checkOperator returns an error if all administrators would be locked out.
func (t *UserTable) checkOperator() error {
	canOperate := func(u User) bool { return u.Has(access.Operate) && u.PasswordHash != "" }
	if t.AuthRequired && !slices.ContainsFunc(t.Users, canOperate) {
		return fmt.Errorf("topology: %w", ErrLastOperator)
	}
	return nil
}

// isValidUsername reports whether a user may have the name. A name cannot contain spaces or colons, because
// they separate it from the password in credentials. A leading @ is reserved for auth.LocalUsername.
func isValidUsername(name string) bool {
	if name == "" || len(name) > maxUsernameLen || !utf8.ValidString(name) {
		return false
	}
	isForbidden := func(r rune) bool { return r == ':' || unicode.IsSpace(r) || !unicode.IsPrint(r) }
	return !strings.HasPrefix(name, "@") && !strings.ContainsFunc(name, isForbidden)
}

// validate checks a requested or existing user.
func (u *User) validate() error {
	length := 0
	for _, p := range u.Prefixes {
		length += len(p)
		isSpaceOrControl := func(c byte) bool { return c <= ' ' || c == 0x7f }
		if len(p) == 0 || len(p) > kv.MaxKeyLen || slices.ContainsFunc(p, isSpaceOrControl) {
			return fmt.Errorf("user %q: invalid key prefix %q: must be 1 to %d bytes, with no spaces or control characters",
				u.Name, p, kv.MaxKeyLen)
		}
	}
	switch {
	case !isValidUsername(u.Name):
		return fmt.Errorf("invalid username %q: must be 1 to %d bytes of UTF-8, with no spaces, colons or leading @",
			u.Name, maxUsernameLen)
	case u.Permissions == 0:
		return fmt.Errorf("user %q needs at least one permission", u.Name)
	case len(u.Prefixes) > maxPrefixes || length > maxPrefixBytes:
		return fmt.Errorf("user %q: %d prefixes totaling %d bytes exceed the maximum of %d prefixes or %d bytes",
			u.Name, len(u.Prefixes), length, maxPrefixes, maxPrefixBytes)
	case len(u.PasswordHash) > maxPasswordHashLen:
		return fmt.Errorf("user %q: invalid password hash", u.Name)
	}
	return nil
}

func (t *UserTable) validateUsers() error {
	if len(t.Users) > MaxUsers {
		return fmt.Errorf("%d users exceed the maximum of %d", len(t.Users), MaxUsers)
	}
	if len(t.AdmittedHosts) > maxAdmittedHosts {
		return fmt.Errorf("%d admitted hosts exceed the maximum of %d", len(t.AdmittedHosts), maxAdmittedHosts)
	}
	for i := range t.Users {
		if err := t.Users[i].validate(); err != nil {
			return err
		}
		if i > 0 && t.Users[i-1].Name >= t.Users[i].Name {
			return fmt.Errorf("user %q is duplicated or out of order", t.Users[i].Name)
		}
	}
	return nil
}
