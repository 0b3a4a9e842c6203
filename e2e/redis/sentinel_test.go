package redis

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

func TestSentinelWithUsersTLSAndAdvertisedAddress(t *testing.T) {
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

// The master coordinates the keys of its clients. After its crash, the next master does, and has every increment.
func TestSentinelMasterBecomesHomeNode(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t}
	var data, sentinels []string
	for i := range 3 {
		data = append(data, harness.FreeAddr(t))
		sentinels = append(sentinels, harness.FreeAddr(t))
		c.Flags = []string{"--buckets", "16", "--redis", data[i], "--sentinel", sentinels[i]}
		c.GrowTo(i + 1)
	}
	var increments [][]string
	for i := range 200 {
		increments = append(increments, []string{"INCR", fmt.Sprint("counter", i)})
	}
	count := 0
	for master := range 2 {
		harness.AwaitMasterAt(t, sentinels[2], data[master])
		client := redistest.Dial(t, data[master])
		harness.Eventually(t, "the master is the home node", func() error {
			count++
			for _, reply := range client.Pipeline(increments...) {
				if reply != ":"+strconv.Itoa(count) {
					t.Fatalf("increment %d returned %s", count, reply)
				}
			}
			if !strings.Contains(c.Members[master].Output.String(), "this node is now the home node") {
				return harness.ErrNotYet
			}
			return nil
		})
		c.Members[master].Kill(t)
	}
}
