package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// requireCondaProgram returns the path of a program that Debian lacks, or skips the test.
func requireCondaProgram(t *testing.T, name string) string {
	env := os.Getenv("UNKAI_APPS_ENV")
	if env == "" {
		t.Skip("UNKAI_APPS_ENV is not set; .ci/run full sets it if micromamba is installed")
	}
	return filepath.Join(env, "bin", name)
}

func writeTempConfig(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// queryOnce sends a request on a new connection. A failure starts with an exclamation mark.
func queryOnce(t *testing.T, addr string, args ...string) string {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return "!" + err.Error()
	}
	defer conn.Close()
	return redistest.New(t, conn).Do(args...)
}

func TestSentinelWithUsersTLSAndAdvertisedAddress(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dir, data, sentinel := createCertificates(t), freeAddr(t), freeAddr(t)
	node := newServerConfig(t, "memory", "--redis", data, "--sentinel", sentinel, "--sentinel-name", "shop", "--advertise-redis", "db1.example:7000",
		"--tls-cert", filepath.Join(dir, "node.crt"), "--tls-key", filepath.Join(dir, "node.key"), "--tls-optional", "http").startAsync(t)
	roots := x509.NewCertPool()
	if ca, err := os.ReadFile(filepath.Join(dir, "ca.crt")); err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatal("failed to load the CA:", err)
	}
	dial := func(addr string) *redistest.Client {
		var conn net.Conn
		eventually(t, addr+" accepts clients", func() (err error) {
			conn, err = tls.Dial("tcp", addr, &tls.Config{RootCAs: roots})
			return err
		})
		return redistest.New(t, conn)
	}
	dial(sentinel)
	const password = "a-long-enough-password"
	runProgram(t, 0, binaryPath(t), "user", "add", "ops", "--can", "operate", "--password-file", writeTempConfig(t, "password", password), "--http", node.httpAddr)
	runProgram(t, 0, binaryPath(t), "user", "require", "--yes", "--http", node.httpAddr)
	dial(data).Want("GET k", "-NOAUTH...")
	c := dial(sentinel)
	c.Want("HELLO 2", `*[ $"server"...`)
	c.Want("SENTINEL get-master-addr-by-name shop", `*[ $"db1.example" $"7000" ]`)
	c.Want("AUTH ops wrong", "-WRONGPASS...")
	c.Want("AUTH ops "+password, "+OK")
	node.stopGracefully(t)
}

// The earlier release rejects the offers of the Sentinel port.
func TestSentinelBesideEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, lastLevel7Release, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		data, sentinel := freeAddr(t), freeAddr(t)
		c.flags = []string{"--redis", data, "--sentinel", sentinel}
		c.growTo(2)
		awaitMasterAt(t, sentinel, data)
	})
}

func awaitMasterAt(t *testing.T, sentinel, want string) {
	eventually(t, "the master is "+want, func() error {
		if info := queryOnce(t, sentinel, "INFO"); !strings.Contains(info, "status=ok,address="+want+",") {
			return errors.New(info)
		}
		return nil
	})
}

// The test runs the two commands that the error message prints.
func TestImportRedisDumpRecipe(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	valkey := requireCondaProgram(t, "valkey-server")
	dir, local := t.TempDir(), freeAddr(t)
	redistest.Dial(t, testenv.StartRedis(t, "--dir", dir)).Want("SET k v EX 9000; HSET h f 1; SAVE", "+OK")
	node, client := startNodeWithRedisClient(t)
	_, port, _ := net.SplitHostPort(local)
	sh := startShell(t, dir)
	message := sh.runCommand(t, "unkai import redis dump.rdb 2>&1")
	recipe := strings.Split(strings.NewReplacer("\\\n", "", "6390", port, "valkey-server", valkey+" >/dev/null").Replace(message), "\n  ")
	if len(recipe) != 3 {
		t.Fatalf("the message has no recipe:\n%s", message)
	}
	sh.runCommand(t, recipe[1])
	eventually(t, "Valkey has loaded the file", func() error {
		if queryOnce(t, local, "DBSIZE") != ":2" {
			return errNotYet
		}
		return nil
	})
	command, _, _ := strings.Cut(recipe[2], "\n")
	t.Log(sh.runCommand(t, command+" --endpoints "+node.addr+" 2>&1"))
	client.Want("HGET h f", `$"1"`)
	client.Want("PERSIST k", ":1")
}
