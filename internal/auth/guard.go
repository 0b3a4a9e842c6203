// Package auth authenticates clients of every protocol, by password or certificate. The topology
// stores bcrypt hashes of the passwords. A Guard limits concurrent hashing and caches the results.
package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/core/topology"
)

// BcryptCost is the bcrypt cost of new hashes. Tests lower it.
var BcryptCost = bcrypt.DefaultCost

const (
	// MaxPasswordLen is as many bytes as bcrypt looks at.
	MaxPasswordLen = 72

	// maxRunning bounds the passwords that wait to be hashed.
	maxRunning = 32
	// maxRefused is how many wrong passwords are cached, so that a client that keeps retrying
	// one uses no CPU.
	maxRefused = 4096
)

// Authentication errors.
var (
	// ErrInvalidCredentials does not reveal which of the two is wrong.
	ErrInvalidCredentials = errors.New("wrong username or password")
	// ErrTooManyLogins means that the password was not checked.
	ErrTooManyLogins = errors.New("too many login attempts; retry in a second")
)

// HashPassword returns the bcrypt hash of a password.
func HashPassword(password string) (string, error) {
	if password == "" || len(password) > MaxPasswordLen {
		return "", errors.New("a password must have 1 to 72 bytes")
	}
	h, err := bcrypt.GenerateFromPassword([]byte(password), BcryptCost)
	return string(h), err
}

// Config is what a Guard needs.
type Config struct {
	// Topology returns the topology with the users, or nil while there is none.
	Topology func() *topology.Topology
	// Prefix is put before each key that clients name.
	Prefix string
	// LocalPassword is the password of LocalUsername, which has all permissions; "" disables it.
	LocalPassword string
}

// LocalUsername is the username in a data directory's login file. No user can have it.
const LocalUsername = "@node"

// Authenticator checks credentials. Use New.
type Authenticator struct {
	cfg    Config
	secret [32]byte      // of this process, for sums
	slots  chan struct{} // of hashes that are computed
	// compare is bcrypt's, and slow.
	compare func(hash, password []byte) error

	mu      sync.Mutex
	proven  map[string]sum // of each user: the right password
	refused map[sum]struct{}
	running map[sum]*attempt
	tries   tries
}

// sum is a digest of a username, its stored hash and a presented password. A password change
// therefore invalidates the caches.
type sum [sha256.Size]byte

// attempt is a running check, shared by all clients that sent the same password.
type attempt struct {
	done chan struct{}
	err  error
}

// New returns a Guard.
func New(cfg Config) *Authenticator {
	g := &Authenticator{
		cfg: cfg, slots: make(chan struct{}, max(runtime.GOMAXPROCS(0)/4, 1)), compare: bcrypt.CompareHashAndPassword,
		proven: map[string]sum{}, refused: map[sum]struct{}{}, running: map[sum]*attempt{}, tries: tries{},
	}
	_, _ = rand.Read(g.secret[:]) // it never fails
	return g
}

func (g *Authenticator) sum(name, hash, password string) (out sum) {
	h := hmac.New(sha256.New, g.secret[:])
	for _, part := range []string{name, hash, password} {
		_, _ = h.Write(binary.AppendUvarint(nil, uint64(len(part)))) // it never fails
		_, _ = h.Write([]byte(part))
	}
	h.Sum(out[:0])
	return out
}

// login checks a password and returns the stored hash that it matches.
func (g *Authenticator) login(from, name, password string) (string, error) {
	if name == LocalUsername && g.cfg.LocalPassword != "" {
		if !hmac.Equal([]byte(g.cfg.LocalPassword), []byte(password)) {
			return "", ErrInvalidCredentials
		}
		return g.cfg.LocalPassword, nil
	}
	hash, real := hashOf(g.cfg.Topology(), name)
	if hash == "" || len(password) > MaxPasswordLen {
		return "", ErrInvalidCredentials // whatever the name
	}
	s := g.sum(name, hash, password)
	g.mu.Lock()
	if real && g.proven[name] == s {
		g.mu.Unlock()
		return hash, nil
	}
	if _, is := g.refused[s]; is {
		g.mu.Unlock()
		return "", ErrInvalidCredentials
	}
	a := g.running[s]
	if a != nil {
		g.mu.Unlock()
		<-a.done
		return hash, a.err
	}
	if len(g.running) >= maxRunning || !g.tries.may(from, time.Now()) {
		g.mu.Unlock()
		return "", ErrTooManyLogins
	}
	a = &attempt{done: make(chan struct{}), err: ErrInvalidCredentials}
	g.running[s] = a
	g.mu.Unlock()

	g.slots <- struct{}{}
	same := g.compare([]byte(hash), []byte(password)) == nil
	<-g.slots
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.running, s)
	if same && real {
		a.err = nil
		if len(g.proven) >= topology.MaxUsers { // some have been removed
			clear(g.proven)
		}
		g.proven[name] = s
	} else {
		if len(g.refused) >= maxRefused {
			clear(g.refused)
		}
		g.refused[s] = struct{}{}
		g.tries.failed(from, time.Now())
	}
	close(a.done)
	return hash, a.err
}

// hashOf returns a user's password hash. For an unknown user it returns another user's, with real
// false, so that timing does not reveal usernames. It returns "" if no user has a password.
func hashOf(top *topology.Topology, name string) (hash string, real bool) {
	if top == nil {
		return "", false
	}
	if u := top.User(name); u != nil && u.PasswordHash != "" {
		return u.PasswordHash, true
	}
	for i := range top.Users {
		if hash = top.Users[i].PasswordHash; hash != "" {
			break
		}
	}
	return hash, false
}
