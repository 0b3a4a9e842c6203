package auth

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

func TestRemovedUserDoesNotFallBackToMorePermissions(t *testing.T) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	admin := topology.User{Name: "admin", Grant: access.FullAccess}
	reader := topology.User{Name: "reader", Permissions: access.Read, PasswordHash: string(hash)}
	top := &topology.Topology{Users: []topology.User{admin, reader}}
	auth := New(Config{Topology: func() *topology.Topology { return top }})
	connect := func(name string) Client {
		chain := []*x509.Certificate{{Subject: pkix.Name{CommonName: name}}}
		return auth.NewClient("127.0.0.1:1", &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{chain}})
	}
	byCertificate, byPassword := connect("reader"), connect("admin")
	if err := byPassword.Login("reader", "secret"); err != nil {
		t.Fatal(err)
	}
	top = &topology.Topology{Users: []topology.User{admin}}
	for name, c := range map[string]*Client{"certificate": &byCertificate, "password with another user's certificate": &byPassword} {
		if grant := c.Grant(); !c.NeedsLogin() {
			t.Errorf("%s: the connection has %+v", name, grant)
		}
	}
}
