package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/core/topology"
)

// BcryptCost is the bcrypt cost of new hashes. Tests lower it.
var BcryptCost = bcrypt.DefaultCost

const (
	// MaxPasswordLen is the number of bytes that bcrypt uses.
	MaxPasswordLen = 72

	// maxPendingChecks limits the password checks that are running or queued.
	// Each check runs bcrypt, which is slow by design, so logins in a long queue would time out.
	maxPendingChecks = 32
	// maxRejected is how many wrong passwords are cached, so that a client that keeps retrying one
	// uses no CPU.
	// A full cache is cleared.
	maxRejected = 4096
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

// Config configures an Authenticator.
type Config struct {
	// Topology returns the topology with the users, or nil while there is none.
	Topology func() *topology.Topology
	// Prefix is the key prefix that a gateway prepends to its clients' keys.
	Prefix string
	// LocalPassword is the password of LocalUsername, which has all permissions; "" disables it.
	LocalPassword string
	// RequireLogin rejects anonymous clients even if the topology allows them.
	RequireLogin bool
	// TrustedNetwork treats other hosts like the process's own.
	TrustedNetwork bool
	// DefaultUser, if set, is the user of the clients on the process's own host that do not authenticate.
	DefaultUser string
}

// LocalUsername is the username in a data directory's login file. No user can have it.
const LocalUsername = "@node"

// Authenticator checks credentials. Use New.
type Authenticator struct {
	cfg       Config
	secret    [32]byte      // Random HMAC key for credential digests
	hashSlots chan struct{} // Semaphore that limits concurrent bcrypt computations
	// compare is bcrypt.CompareHashAndPassword, except in tests.
	compare func(hash, password []byte) error

	admitted atomic.Pointer[parsedHosts] // Caches the hosts from which AdmitPeer accepts nodes and gateways

	mu       sync.Mutex
	verified map[string]credentialDigest // The correct credentials, by username
	rejected map[credentialDigest]struct{}
	pending  map[credentialDigest]*passwordCheck
	limiter  loginLimiter
	lockouts lockouts
}

// credentialDigest is an HMAC of a username, its stored hash and a presented password. A password
// change therefore invalidates the caches.
type credentialDigest [sha256.Size]byte

// passwordCheck is a pending check, shared by all clients that sent the same credentials.
type passwordCheck struct {
	done chan struct{}
	err  error // Valid once done is closed
}

// New returns an Authenticator.
func New(cfg Config) *Authenticator {
	a := &Authenticator{
		cfg:       cfg,
		hashSlots: make(chan struct{}, max(runtime.GOMAXPROCS(0)/4, 1)),
		compare:   bcrypt.CompareHashAndPassword,
		verified:  map[string]credentialDigest{},
		rejected:  map[credentialDigest]struct{}{},
		pending:   map[credentialDigest]*passwordCheck{},
		limiter:   loginLimiter{},
	}
	_, _ = rand.Read(a.secret[:]) // it never fails
	return a
}

func (a *Authenticator) digestCredentials(name, hash, password string) (out credentialDigest) {
	h := hmac.New(sha256.New, a.secret[:])
	for _, part := range []string{name, hash, password} {
		_, _ = h.Write(binary.AppendUvarint(nil, uint64(len(part)))) // it never fails
		_, _ = h.Write([]byte(part))
	}
	h.Sum(out[:0])
	return out
}

// checkPassword verifies a password and returns the stored hash that it matches. The hash is
// meaningless after an error. Results are cached, and concurrent identical checks share one
// comparison. It returns ErrTooManyLogins if too many checks are pending or source has failed too
// often, unless the result is cached. source identifies the client's address; see rateLimitSource.
func (a *Authenticator) checkPassword(source, name, password string) (string, error) {
	if name == LocalUsername && a.cfg.LocalPassword != "" {
		if !hmac.Equal([]byte(a.cfg.LocalPassword), []byte(password)) {
			return "", ErrInvalidCredentials
		}
		return a.cfg.LocalPassword, nil
	}
	hash, isOwnHash := lookupHash(a.cfg.Topology(), name)
	if hash == "" || len(password) > MaxPasswordLen {
		return "", ErrInvalidCredentials // This does not depend on the username, so it reveals nothing.
	}
	digest := a.digestCredentials(name, hash, password)
	a.mu.Lock()
	if isOwnHash && a.verified[name] == digest {
		a.mu.Unlock()
		return hash, nil
	}
	if _, rejected := a.rejected[digest]; rejected {
		a.mu.Unlock()
		return "", ErrInvalidCredentials
	}
	check := a.pending[digest]
	if check != nil {
		a.mu.Unlock()
		<-check.done
		return hash, check.err
	}
	isLimited := source != unlimitedSource
	if len(a.pending) >= maxPendingChecks || (isLimited && !a.limiter.canAttempt(source, time.Now())) {
		a.mu.Unlock()
		return "", ErrTooManyLogins
	}
	check = &passwordCheck{done: make(chan struct{}), err: ErrInvalidCredentials}
	a.pending[digest] = check
	a.mu.Unlock()

	a.hashSlots <- struct{}{}
	matches := a.compare([]byte(hash), []byte(password)) == nil
	<-a.hashSlots
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.pending, digest)
	if matches && isOwnHash {
		check.err = nil
		if len(a.verified) >= topology.MaxUsers { // Some entries belong to removed users.
			clear(a.verified)
		}
		a.verified[name] = digest
	} else {
		if len(a.rejected) >= maxRejected {
			clear(a.rejected)
		}
		a.rejected[digest] = struct{}{}
		if isLimited {
			a.limiter.recordFailure(source, time.Now())
		}
	}
	close(check.done)
	return hash, check.err
}

// unlimitedSource is the source of the checks that the limit on failed logins does not cover. No host has this name.
const unlimitedSource = "\x00"

// lookupHash returns a user's password hash. For an unknown user it returns another user's, with
// isOwnHash false, so that timing does not reveal usernames. It returns "" if no user has a
// password.
func lookupHash(top *topology.Topology, name string) (hash string, isOwnHash bool) {
	if top == nil {
		return "", false
	}
	if u := top.User(name); u != nil && u.PasswordHash != "" {
		return u.PasswordHash, true
	}
	for i := range top.Users {
		if other := top.Users[i].PasswordHash; other != "" {
			return other, false
		}
	}
	return "", false
}
