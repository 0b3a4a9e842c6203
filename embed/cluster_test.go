package embed

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"unkai/client"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// testCluster has one node in this process and three in child processes. It uses TLS and a peer
// key, and requires authentication.
type testCluster struct {
	t        *testing.T
	node     *Node
	children []*child
	login    client.Options // A user with access to all keys
}

func startCluster(t *testing.T) *testCluster {
	opts := Options{Listen: anyPort, Peer: anyPort, PeerKeyFile: filepath.Join(t.TempDir(), "peer.key"), CacheBytes: 16 << 20}
	must(t, os.WriteFile(opts.PeerKeyFile, []byte(rand.Text()+rand.Text()), 0o600))
	c := &testCluster{t: t, login: client.Options{Username: "app", Password: "secret", Timeout: waitTimeout}}
	opts.TLSCertFile, c.login.TLS = createCertificate(t)
	c.node = openSmall(t, t.TempDir(), opts)
	opts.Join = []string{c.node.PeerAddr()}
	for range 3 {
		c.children = append(c.children, startChild(t, childSpec{Dir: t.TempDir(), Options: opts}))
	}
	for _, req := range []api.UserRequest{
		{Action: "add", Name: "app", Password: "secret", Permissions: []string{"read", "write", "operate"}},
		{Action: "add", Name: "reader", Password: "secret", Permissions: []string{"read"}, Prefixes: []string{"public:"}},
		{Action: "require"},
	} {
		_, err := c.node.backend.node.Operator().ChangeUsers(t.Context(), req)
		must(t, err)
	}
	c.awaitStable()
	return c
}

// awaitStable waits until all nodes are reachable and hold their data.
func (c *testCluster) awaitStable() {
	n := c.node.backend.node
	eventually(c.t, "the cluster is stable", func() error {
		top := n.Topology()
		for _, member := range top.Nodes {
			if member.State != topology.Attached || member.ID != n.ID() && !n.Reachable(member.ID) {
				return fmt.Errorf("node %v is %v or unreachable", member.ID, member.State)
			}
		}
		if len(top.Nodes) != 1+len(c.children) || top.Job != nil && top.Job.Outcome == topology.JobRunning {
			return fmt.Errorf("%d nodes, job %+v", len(top.Nodes), top.Job)
		}
		return nil
	})
}

func (c *testCluster) dial(t *testing.T, opts client.Options) *client.Client {
	t.Helper()
	cl, err := client.Dial(t.Context(), []string{c.node.ListenAddr()}, opts)
	must(t, err)
	t.Cleanup(func() { must(t, cl.Close()) })
	return cl
}

// createCertificate writes a self-signed certificate for 127.0.0.1 and its key to one file. It also
// returns a client configuration that trusts the certificate.
func createCertificate(t *testing.T) (path string, trust *tls.Config) {
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	trust = &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(certPEM)
	path = filepath.Join(t.TempDir(), "node.pem")
	must(t, os.WriteFile(path, append(certPEM, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	return path, trust
}
