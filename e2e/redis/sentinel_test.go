package redis

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

func TestSentinelWithUsersTLSAndAdvertisedAddress(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dir, data, sentinel := harness.CreateCertificates(t), harness.FreeAddr(t), harness.FreeAddr(t)
	node := harness.NewServerConfig(t, "memory", "--redis", data, "--sentinel", sentinel, "--sentinel-name", "shop", "--advertise-redis", "db1.example:7000",
		"--tls-cert", filepath.Join(dir, "node.crt"), "--tls-key", filepath.Join(dir, "node.key"), "--tls-optional", "http").StartAsync(t)
	roots := x509.NewCertPool()
	if ca, err := os.ReadFile(filepath.Join(dir, "ca.crt")); err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatal("failed to load the CA:", err)
	}
	dial := func(addr string) *redistest.Client {
		var conn net.Conn
		harness.Eventually(t, addr+" accepts clients", func() (err error) {
			conn, err = tls.Dial("tcp", addr, &tls.Config{RootCAs: roots})
			return err
		})
		return redistest.New(t, conn)
	}
	dial(sentinel)
	const password = "a-long-enough-password"
	harness.RunProgram(t, 0, harness.BinaryPath(t), "user", "add", "ops", "--can", "operate", "--password-file", harness.WriteTempConfig(t, "password", password), "--http", node.HTTPAddr)
	harness.RunProgram(t, 0, harness.BinaryPath(t), "user", "require", "--yes", "--http", node.HTTPAddr)
	dial(data).Want("GET k", "-NOAUTH...")
	c := dial(sentinel)
	c.Want("HELLO 2", `*[ $"server"...`)
	c.Want("SENTINEL get-master-addr-by-name shop", `*[ $"db1.example" $"7000" ]`)
	c.Want("AUTH ops wrong", "-WRONGPASS...")
	c.Want("AUTH ops "+password, "+OK")
	node.StopGracefully(t)
}
