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
)

// house is a Guard, whose hashes are quick and counted, and its users.
type house struct {
	*Authenticator
	t      *testing.T
	top    atomic.Pointer[topology.Topology]
	hashed atomic.Int64
	slow   time.Duration // of a hash
}

func newHouse(t *testing.T, cfg Config) *house {
	h := &house{t: t}
	cfg.Topology = h.top.Load
	h.Authenticator = New(cfg)
	h.compare = func(hash, password []byte) error {
		h.hashed.Add(1)
		time.Sleep(h.slow) // of virtual time
		if !bytes.Equal(hash, append([]byte("#"), password...)) {
			return errors.New("another")
		}
		return nil
	}
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	h.top.Store(&top)
	h.change(func(t *topology.Topology) (topology.Topology, error) {
		return t.RaiseFeatureLevel(topology.MaxFeatureLevel)
	})
	return h
}

func (h *house) change(f func(*topology.Topology) (topology.Topology, error)) {
	h.t.Helper()
	next, err := f(h.top.Load())
	if err != nil {
		h.t.Fatal(err)
	}
	h.top.Store(&next)
}

func (h *house) user(name, password string, can access.Permission, prefixes ...string) {
	h.t.Helper()
	u := topology.User{Name: name, Grant: access.Grant{Permissions: can}}
	if password != "" {
		u.PasswordHash = "#" + password
	}
	for _, p := range prefixes {
		u.Prefixes = append(u.Prefixes, []byte(p))
	}
	h.change(func(t *topology.Topology) (topology.Topology, error) { return t.SetUser(u) })
}

func (h *house) require(only bool) {
	h.t.Helper()
	h.change(func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(only) })
}

func from(ip string) string { return net.JoinHostPort(ip, "1234") }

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
			t.Errorf("%d bytes are a password", len(password))
		}
	}
}

// Whoever comes may do everything while there are no users, or names are not required; then
// nothing; and a user what was granted, until that changes.
func TestWhoMayWhat(t *testing.T) {
	h := newHouse(t, Config{})
	c := h.NewClient(from("10.0.0.1"), nil)
	if c.Grant() != nil || c.NeedsLogin() || h.HasUsers() {
		t.Error("somebody is asked for a name where nobody has one")
	}
	h.user("ops", "secret", access.Operate)
	h.user("app", "word", access.Read, "cart:")
	if c.Grant() != nil || c.NeedsLogin() {
		t.Error("somebody is asked for a name before that is required")
	}
	h.require(true)
	if g := c.Grant(); g == nil || g.Permissions != 0 || !c.NeedsLogin() {
		t.Errorf("a stranger may %+v", g)
	}
	if err := c.Login("app", "secret"); !errors.Is(err, ErrInvalidCredentials) || !c.NeedsLogin() {
		t.Errorf("with another's password: %v", err)
	}
	if err := c.Login("app", "word"); err != nil || c.Username() != "app" || c.NeedsLogin() || !c.Grant().AllowsKey(access.Read, []byte("cart:1")) || c.Grant().Has(access.Write) {
		t.Errorf("%v, %q, %+v", err, c.Username(), c.Grant())
	}
	h.user("app", "word", access.Write)
	if !c.Grant().Has(access.Write) || c.Grant().Has(access.Read) {
		t.Errorf("after a change: %+v", c.Grant())
	}
	h.user("app", "other", access.Write)
	if c.Grant().Permissions != 0 || !c.NeedsLogin() {
		t.Error("who came by the old password is still there")
	}
	if err := c.Login("app", "word"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("by the old password: %v", err)
	}
	if err := c.Login("app", "other"); err != nil {
		t.Error(err)
	}
	h.change(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("app") })
	if c.Grant().Permissions != 0 || !c.NeedsLogin() || c.Username() != "" {
		t.Error("who was removed is still there")
	}
}

// Each wrong password costs one hash, whatever is wrong, and a right one is computed once.
func TestWrongNamesTakeAsLong(t *testing.T) {
	h := newHouse(t, Config{})
	h.user("cert", "", access.Read)
	h.user("ops", "secret", access.Operate)
	for i, name := range []string{"ops", "nobody", "cert", ""} {
		c := h.NewClient(from("10.0.0.1"), nil)
		for range 3 {
			if err := c.Login(name, "wrong"); !errors.Is(err, ErrInvalidCredentials) {
				t.Errorf("%q: %v", name, err)
			}
		}
		if n := h.hashed.Load(); n != int64(i)+1 {
			t.Errorf("%q: %d hashes, want %d", name, n, i+1)
		}
	}
	if err := h.login0("nobody", "secret"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("with the password that the stand-in has: %v", err)
	}
	h.hashed.Store(0)
	for range 3 {
		if err := h.login0("ops", "secret"); err != nil {
			t.Error(err)
		}
	}
	if n := h.hashed.Load(); n != 1 {
		t.Errorf("%d hashes for one right password", n)
	}
}

func (h *house) login0(name, password string) error {
	c := h.NewClient(from("10.0.0.1"), nil)
	return c.Login(name, password)
}

// Many who come at once with one password wait for one hash. Many wrong ones from one address
// are refused after a few, and others still get in.
func TestManyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHouse(t, Config{})
		h.slow = 60 * time.Millisecond
		h.user("ops", "secret", access.Operate)
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() {
				if err := h.login0("ops", "secret"); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := h.hashed.Load(); n != 1 {
			t.Errorf("%d hashes", n)
		}
		h.user("ops", "other", access.Operate)
		var busy atomic.Int64
		for i := range 1000 {
			all.Go(func() {
				c := h.NewClient(from("10.0.0.2"), nil)
				if err := c.Login("ops", fmt.Sprint(i)); errors.Is(err, ErrTooManyLogins) {
					busy.Add(1)
				} else if !errors.Is(err, ErrInvalidCredentials) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := h.hashed.Load() - 1; n != maxRunning || busy.Load() != 1000-n {
			t.Errorf("%d hashes, %d refused", n, busy.Load())
		}
		again := h.NewClient(from("10.0.0.2"), nil)
		if err := again.Login("ops", "guess"); !errors.Is(err, ErrTooManyLogins) {
			t.Errorf("the next guess from there: %v", err)
		}
		if err := h.login0("ops", "other"); err != nil {
			t.Errorf("from elsewhere: %v", err)
		}
		if err := again.Login("ops", "other"); err != nil {
			t.Errorf("with what is known to be right: %v", err)
		}
		time.Sleep(maxRunning * refill)
		if err := again.Login("ops", "guess"); !errors.Is(err, ErrInvalidCredentials) {
			t.Errorf("a minute later: %v", err)
		}
	})
}

// Whoever tries, and from wherever: what is remembered of it has a bound.
func TestWhatIsRememberedIsBounded(t *testing.T) {
	h, now := newHouse(t, Config{}), time.Now()
	for i := range maxAddresses + 100 {
		h.tries.failed(fmt.Sprint(i), now)
	}
	if len(h.tries) > maxAddresses+1 {
		t.Errorf("%d addresses", len(h.tries))
	}
	if h.tries.may("somebody", now) || !h.tries.may("somebody", now.Add(maxAddresses*refill)) {
		t.Error("those who are too many do not share what is left")
	}
	if h.tries.failed("last", now.Add(maxAddresses*refill)); len(h.tries) != 1 {
		t.Errorf("%d addresses are remembered after hours", len(h.tries))
	}
}

// By a certificate a client is the user of that name, also one who was added later.
func TestCertificates(t *testing.T) {
	h := newHouse(t, Config{})
	h.user("ops", "secret", access.Operate)
	h.require(true)
	by := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "app"}}}}}
	c := h.NewClient(from("10.0.0.1"), by)
	if !c.NeedsLogin() {
		t.Error("a name that no user has is let in")
	}
	h.user("app", "", access.Read)
	if c.Grant().Permissions != access.Read || c.Username() != "app" || c.NeedsLogin() {
		t.Errorf("%q: %+v", c.Username(), c.Grant())
	}
	if err := h.login0("app", ""); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("without a certificate: %v", err)
	}
	h.user("app", "word", access.Write)
	if c.Grant().Permissions != access.Write {
		t.Errorf("after a change: %+v", c.Grant())
	}
	other := h.NewClient(from("10.0.0.1"), &tls.ConnectionState{})
	if !other.NeedsLogin() {
		t.Error("who shows no certificate is let in")
	}
}

// Who can read the node's directory has every right, and there is no other way to be called so.
func TestTheKeyOfTheNode(t *testing.T) {
	h := newHouse(t, Config{LocalPassword: "k3y"})
	h.user("ops", "secret", access.Operate)
	h.require(true)
	if err := h.login0(LocalUsername, "key"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("%v", err)
	}
	c := h.NewClient(from("10.0.0.1"), nil)
	if err := c.Login(LocalUsername, "k3y"); err != nil || c.Grant() != nil || c.NeedsLogin() {
		t.Errorf("%v, %+v", err, c.Grant())
	}
	none := newHouse(t, Config{})
	none.user("ops", "secret", access.Operate)
	if err := none.login0(LocalUsername, ""); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("without a key: %v", err)
	}
}

// Behind a gateway that puts a prefix before each key, what counts is the whole key.
func TestGrantsBehindAPrefix(t *testing.T) {
	h := newHouse(t, Config{Prefix: "shop:"})
	h.user("app", "word", access.Read, "shop:cart:")
	h.user("other", "word", access.Read, "stock:")
	c := h.NewClient(from("10.0.0.1"), nil)
	if err := c.Login("app", "word"); err != nil || !c.Grant().AllowsKey(access.Read, []byte("cart:1")) || c.Grant().AllowsKey(access.Read, []byte("shop:cart:1")) {
		t.Errorf("%v, %+v", err, c.Grant())
	}
	if err := c.Login("other", "word"); err != nil || c.Grant().AllowsKey(access.Read, []byte("stock:1")) {
		t.Errorf("%v, %+v", err, c.Grant())
	}
}

// Before the users are known nobody is one, and nothing but how the process is can be asked for.
func TestBeforeTheUsersAreKnown(t *testing.T) {
	g := New(Config{Topology: func() *topology.Topology { return nil }})
	c := g.NewClient("", nil)
	if c.Grant().Permissions != access.Monitor || c.NeedsLogin() || !errors.Is(c.Login("ops", "secret"), ErrInvalidCredentials) {
		t.Errorf("%+v", c.Grant())
	}
}

func TestAddresses(t *testing.T) {
	for at, want := range map[string]string{
		"10.0.0.1:1": "10.0.0.1", "[::ffff:10.0.0.1]:1": "10.0.0.1", "[2001:db8::1]:1": "2001:db8::/64", "[fe80::1%eth0]:1": "fe80::/64", "@": "@", "": "",
	} {
		if got := addressOf(at); got != want {
			t.Errorf("%q: %q, want %q", at, got, want)
		}
	}
}
