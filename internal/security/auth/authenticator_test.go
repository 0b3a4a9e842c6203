package auth

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/core/access"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// harness is an Authenticator with a mutable topology and a fake hash function that counts its
// calls.
type harness struct {
	*Authenticator
	t         *testing.T
	top       atomic.Pointer[topology.Topology]
	hashed    atomic.Int64
	hashDelay time.Duration
}

func newHarness(t *testing.T, cfg Config) *harness {
	h := &harness{t: t}
	cfg.Topology = h.top.Load
	h.Authenticator = New(cfg)
	h.compare = func(hash, password []byte) error {
		h.hashed.Add(1)
		time.Sleep(h.hashDelay) // Virtual time under synctest.
		if !bytes.Equal(hash, append([]byte("#"), password...)) {
			return errors.New("password mismatch")
		}
		return nil
	}
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	h.top.Store(topologytest.Seal(top, nil))
	return h
}

func (h *harness) changeTopology(f func(*topology.Topology) (topology.Topology, error)) {
	h.t.Helper()
	next, err := f(h.top.Load())
	if err != nil {
		h.t.Fatal(err)
	}
	h.top.Store(&next)
}

func (h *harness) setUser(name, password string, permissions access.Permission, prefixes ...string) {
	h.t.Helper()
	u := topology.User{Name: name, Permissions: permissions}
	if password != "" {
		u.PasswordHash = "#" + password
	}
	for _, p := range prefixes {
		u.Prefixes = append(u.Prefixes, []byte(p))
	}
	h.changeTopology(func(t *topology.Topology) (topology.Topology, error) { return t.SetUser(u) })
}

func (h *harness) setAuthRequired(required bool) {
	h.t.Helper()
	h.changeTopology(func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(required) })
}

func remoteAddr(ip string) string { return net.JoinHostPort(ip, "1234") }

func TestRealHashes(t *testing.T) {
	defer func(cost int) { BcryptCost = cost }(BcryptCost)
	BcryptCost = bcrypt.MinCost
	hash, err := HashPassword("secret")
	if err != nil {
		t.Fatal(err)
	}
	g := New(Config{})
	if err := g.compare([]byte(hash), []byte("secret")); err != nil {
		t.Error(err)
	}
	for _, password := range []string{"", strings.Repeat("a", MaxPasswordLen+1)} {
		if _, err := HashPassword(password); err == nil {
			t.Errorf("a password of %d bytes was accepted", len(password))
		}
	}
}

// Anonymous clients may do everything until authentication is required, and nothing afterwards. A
// user's permissions follow changes to the user.
func TestPermissionsFollowTopology(t *testing.T) {
	h := newHarness(t, Config{TrustedNetwork: true})
	c := h.NewClient(remoteAddr("10.0.0.1"), nil)
	if c.Grant() != nil || c.NeedsLogin() || h.HasUsers() {
		t.Error("login is required although there are no users")
	}
	h.setUser("ops", "secret", access.Operate)
	h.setUser("app", "word", access.Read, "cart:")
	if c.Grant() != nil || c.NeedsLogin() {
		t.Error("login is required before AuthRequired is set")
	}
	h.setAuthRequired(true)
	if g := c.Grant(); g == nil || g.Permissions != 0 || !c.NeedsLogin() {
		t.Errorf("an anonymous client has the grant %+v", g)
	}
	if err := c.Login("app", "secret"); !errors.Is(err, ErrInvalidCredentials) || !c.NeedsLogin() {
		t.Errorf("with another user's password: %v", err)
	}
	if err := c.Login("app", "word"); err != nil || c.Username() != "app" || c.NeedsLogin() || !c.Grant().AllowsKey(access.Read, []byte("cart:1")) || c.Grant().Has(access.Write) {
		t.Errorf("%v, %q, %+v", err, c.Username(), c.Grant())
	}
	h.setUser("app", "word", access.Write)
	if !c.Grant().Has(access.Write) || c.Grant().Has(access.Read) {
		t.Errorf("after a change: %+v", c.Grant())
	}
	h.setUser("app", "other", access.Write)
	if c.Grant().Permissions != 0 || !c.NeedsLogin() {
		t.Error("the client is still authenticated after a password change")
	}
	if err := c.Login("app", "word"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("by the old password: %v", err)
	}
	if err := c.Login("app", "other"); err != nil {
		t.Error(err)
	}
	h.changeTopology(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("app") })
	if c.Grant().Permissions != 0 || !c.NeedsLogin() || c.Username() != "" {
		t.Error("the client is still authenticated after its user was removed")
	}
}

// Each distinct wrong login costs one hash, whether or not the user exists. A correct password is
// hashed once.
func TestUnknownUsersCostOneHash(t *testing.T) {
	h := newHarness(t, Config{})
	h.setUser("cert", "", access.Read)
	h.setUser("ops", "secret", access.Operate)
	for i, name := range []string{"ops", "unknown", "cert", ""} {
		c := h.NewClient(remoteAddr("10.0.0.1"), nil)
		for range 3 {
			if err := c.Login(name, "wrong"); !errors.Is(err, ErrInvalidCredentials) {
				t.Errorf("%q: %v", name, err)
			}
		}
		if n := h.hashed.Load(); n != int64(i)+1 {
			t.Errorf("%q: %d hashes, want %d", name, n, i+1)
		}
	}
	if err := h.loginNewClient("unknown", "secret"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("unknown user with the password of the decoy hash: %v", err)
	}
	h.hashed.Store(0)
	for range 3 {
		if err := h.loginNewClient("ops", "secret"); err != nil {
			t.Error(err)
		}
	}
	if n := h.hashed.Load(); n != 1 {
		t.Errorf("%d hashes for one right password", n)
	}
}

func (h *harness) loginNewClient(name, password string) error {
	c := h.NewClient(remoteAddr("10.0.0.1"), nil)
	return c.Login(name, password)
}

// Concurrent logins with one password share one hash. Wrong passwords from one address are rate
// limited, and other addresses can still log in.
func TestConcurrentLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, Config{})
		h.hashDelay = 60 * time.Millisecond
		h.setUser("ops", "secret", access.Operate)
		var wg sync.WaitGroup
		for range 1000 {
			wg.Go(func() {
				if err := h.loginNewClient("ops", "secret"); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if n := h.hashed.Load(); n != 1 {
			t.Errorf("%d hashes", n)
		}
		h.setUser("ops", "other", access.Operate)
		var busy atomic.Int64
		for i := range 1000 {
			wg.Go(func() {
				c := h.NewClient(remoteAddr("10.0.0.2"), nil)
				if err := c.Login("ops", fmt.Sprint(i)); errors.Is(err, ErrTooManyLogins) {
					busy.Add(1)
				} else if !errors.Is(err, ErrInvalidCredentials) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if n := h.hashed.Load() - 1; n != maxPendingChecks || busy.Load() != 1000-n {
			t.Errorf("%d hashes, %d refused", n, busy.Load())
		}
		again := h.NewClient(remoteAddr("10.0.0.2"), nil)
		if err := again.Login("ops", "guess"); !errors.Is(err, ErrTooManyLogins) {
			t.Errorf("next guess from the same address: %v", err)
		}
		if err := h.loginNewClient("ops", "other"); err != nil {
			t.Errorf("from elsewhere: %v", err)
		}
		if err := again.Login("ops", "other"); err != nil {
			t.Errorf("with a cached correct password: %v", err)
		}
		time.Sleep(maxPendingChecks * refillInterval)
		if err := again.Login("ops", "guess"); !errors.Is(err, ErrInvalidCredentials) {
			t.Errorf("a minute later: %v", err)
		}
	})
}

func TestLoginLimiterIsBounded(t *testing.T) {
	h, now := newHarness(t, Config{}), time.Now()
	for i := range maxAddresses + 100 {
		h.limiter.recordFailure(fmt.Sprint(i), now)
	}
	if len(h.limiter) > maxAddresses+1 {
		t.Errorf("%d addresses", len(h.limiter))
	}
	if h.limiter.canAttempt("untracked", now) || !h.limiter.canAttempt("untracked", now.Add(maxAddresses*refillInterval)) {
		t.Error("addresses beyond the limit do not share one bucket")
	}
	if h.limiter.recordFailure("last", now.Add(maxAddresses*refillInterval)); len(h.limiter) != 1 {
		t.Errorf("%d addresses are remembered after hours", len(h.limiter))
	}
}

// A certificate authenticates the user with its common name, even a user that is added later.
func TestCertificates(t *testing.T) {
	h := newHarness(t, Config{})
	h.setUser("ops", "secret", access.Operate)
	h.setAuthRequired(true)
	tlsState := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "app"}}}}}
	c := h.NewClient(remoteAddr("10.0.0.1"), tlsState)
	if !c.NeedsLogin() {
		t.Error("a certificate of an unknown user was accepted")
	}
	h.setUser("app", "", access.Read)
	if c.Grant().Permissions != access.Read || c.Username() != "app" || c.NeedsLogin() {
		t.Errorf("%q: %+v", c.Username(), c.Grant())
	}
	if err := h.loginNewClient("app", ""); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("without a certificate: %v", err)
	}
	h.setUser("app", "word", access.Write)
	if c.Grant().Permissions != access.Write {
		t.Errorf("after a change: %+v", c.Grant())
	}
	other := h.NewClient(remoteAddr("10.0.0.1"), &tls.ConnectionState{})
	if !other.NeedsLogin() {
		t.Error("a client without a certificate was accepted")
	}
}

// The local password grants all permissions, and is the only way to log in as LocalUsername.
func TestLocalPassword(t *testing.T) {
	h := newHarness(t, Config{LocalPassword: "k3y"})
	h.setUser("ops", "secret", access.Operate)
	h.setAuthRequired(true)
	if err := h.loginNewClient(LocalUsername, "key"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("%v", err)
	}
	c := h.NewClient(remoteAddr("10.0.0.1"), nil)
	if err := c.Login(LocalUsername, "k3y"); err != nil || c.Grant() != nil || c.NeedsLogin() {
		t.Errorf("%v, %+v", err, c.Grant())
	}
	noLocalPassword := newHarness(t, Config{})
	noLocalPassword.setUser("ops", "secret", access.Operate)
	if err := noLocalPassword.loginNewClient(LocalUsername, ""); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("without a key: %v", err)
	}
}

// On a gateway with a prefix, permissions apply to the full key.
func TestGrantsBehindAPrefix(t *testing.T) {
	h := newHarness(t, Config{Prefix: "shop:"})
	h.setUser("app", "word", access.Read, "shop:cart:")
	h.setUser("other", "word", access.Read, "stock:")
	c := h.NewClient(remoteAddr("10.0.0.1"), nil)
	if err := c.Login("app", "word"); err != nil || !c.Grant().AllowsKey(access.Read, []byte("cart:1")) || c.Grant().AllowsKey(access.Read, []byte("shop:cart:1")) {
		t.Errorf("%v, %+v", err, c.Grant())
	}
	if err := c.Login("other", "word"); err != nil || c.Grant().AllowsKey(access.Read, []byte("stock:1")) {
		t.Errorf("%v, %+v", err, c.Grant())
	}
}

// Before the users are known, logins fail and clients may only monitor.
func TestBeforeTheUsersAreKnown(t *testing.T) {
	g := New(Config{Topology: func() *topology.Topology { return nil }})
	c := g.NewClient("", nil)
	if c.Grant().Permissions != access.Monitor || c.NeedsLogin() || !errors.Is(c.Login("ops", "secret"), ErrInvalidCredentials) {
		t.Errorf("%+v", c.Grant())
	}
}

func TestRateLimitSource(t *testing.T) {
	for addr, want := range map[string]string{
		"10.0.0.1:1": "10.0.0.1", "[::ffff:10.0.0.1]:1": "10.0.0.1", "[2001:db8::1]:1": "2001:db8::/64", "[fe80::1%eth0]:1": "fe80::/64", "@": "@", "": "",
	} {
		if got := rateLimitSource(addr); got != want {
			t.Errorf("%q: %q, want %q", addr, got, want)
		}
	}
}
