package provision

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pelletier/go-toml/v2"

	"unkai/internal/base/atomicfile"
	"unkai/internal/security/auth"
)

func init() { auth.BcryptCost = 4 }

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func newRequest(dir string, nodes ...string) Request {
	return Request{Dir: dir, Nodes: nodes, Now: start, ReadPassword: func(path string) (string, error) {
		text, err := os.ReadFile(path)
		_, password, _ := strings.Cut(strings.TrimSpace(string(text)), ":")
		return password, err
	}}
}

func mustRun(t *testing.T, req Request) *Result {
	t.Helper()
	result, err := Run(req)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func newCluster(t *testing.T) (dir string) {
	t.Helper()
	req := newRequest(filepath.Join(t.TempDir(), "cluster"), "db1", "DB2.example.com.", "2001:db8::3")
	req.Gateways = []string{"app1"}
	mustRun(t, req)
	return req.Dir
}

// readTree returns the text of each file below dir, and "/" for each directory.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	tree := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			tree[name] = "/"
			return err
		}
		text, err := os.ReadFile(filepath.Join(dir, name))
		tree[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

func editFile(t *testing.T, dir, name, old, with string) {
	t.Helper()
	text := strings.Replace(readTree(t, dir)[name], old, with, 1)
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func loadCertificate(t *testing.T, dir, base string) *x509.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, base+".crt"), filepath.Join(dir, base+".key"))
	if err != nil {
		t.Fatal(err)
	}
	return pair.Leaf
}

func TestCertificatesNameTheirHostsAndRoles(t *testing.T) {
	dir := newCluster(t)
	roots := x509.NewCertPool()
	roots.AddCert(loadCertificate(t, dir, "ca"))
	for base, names := range map[string][]string{
		"db1/node": {"db1", nodeName, "127.0.0.1"}, "db2.example.com/node": {"db2.example.com"}, "2001:db8::3/node": {"2001:db8::3"}, "app1/gateway": {gatewayName},
	} {
		for _, name := range names {
			if _, err := loadCertificate(t, dir, base).Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: start}); err != nil {
				t.Errorf("%s for %s: %v", base, name, err)
			}
		}
	}
	if names := loadCertificate(t, dir, "app1/gateway").DNSNames; !slices.Equal(names, []string{gatewayName, "localhost"}) {
		t.Errorf("the gateway's certificate is for %q", names)
	}
}

func TestSecretsArePrivate(t *testing.T) {
	dir := newCluster(t)
	tree := readTree(t, dir)
	secrets := []string{"PRIVATE KEY", "$2a$", strings.TrimSpace(tree[adminLogin]), strings.TrimSpace(tree[backupLogin])}
	for name, text := range tree {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		isSecret := slices.ContainsFunc(secrets, func(s string) bool { return strings.Contains(text, s) })
		if (isSecret || name == ".") && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
		isOperatorSecret := text == tree[caKeyFile] || text == tree[adminLogin]
		if strings.Contains(name, "/") && isOperatorSecret {
			t.Errorf("%s would leave the operator's machine", name)
		}
	}
}

func TestSecondRunChangesOnlyCertificates(t *testing.T) {
	dir := newCluster(t)
	before := readTree(t, dir)
	req := newRequest(dir)
	req.Now = start.AddDate(0, 11, 0)
	mustRun(t, req)
	for name, text := range readTree(t, dir) {
		isCertificate := strings.HasSuffix(name, "node.crt") || strings.HasSuffix(name, "gateway.crt")
		if changed := text != before[name]; changed != isCertificate {
			t.Errorf("%s: changed is %v", name, changed)
		}
	}
	if cert := loadCertificate(t, dir, "db1/node"); !cert.NotAfter.Equal(req.Now.AddDate(1, 0, 0)) || cert.VerifyHostname("db1") != nil {
		t.Errorf("the renewed certificate is for %q until %v", cert.DNSNames, cert.NotAfter)
	}
}

func TestReplacingHostKeepsEdits(t *testing.T) {
	dir := newCluster(t)
	editFile(t, dir, "db1/node.toml", "data =", "cache = \"4GiB\"\ndata =")
	editFile(t, dir, "app1/gateway.toml", `join = ["db1:11011"`, `join = ["lb:11011"`)
	gateway := readTree(t, dir)["app1/gateway.toml"]
	req := newRequest(dir, "db4")
	req.Remove = []string{"2001:db8::3"}
	result := mustRun(t, req)
	tree := readTree(t, dir)
	const join = `join = ["db1:11011", "db2.example.com:11011", "db4:11011"]`
	for _, name := range []string{"db1/node.toml", "db4/node.toml", "app1/gateway.toml.new"} {
		if !strings.Contains(tree[name], join) {
			t.Errorf("%s lacks %s:\n%s", name, join, tree[name])
		}
	}
	if !strings.Contains(tree["db1/node.toml"], "4GiB") || tree["app1/gateway.toml"] != gateway {
		t.Error("an edit was lost")
	}
	if !strings.Contains(strings.Join(result.Warnings, "\n"), "app1/gateway.toml was not updated") {
		t.Errorf("the warnings are %q", result.Warnings)
	}
}

func TestMissingCAIsNotReplaced(t *testing.T) {
	for _, name := range []string{caCertFile, caKeyFile, stateFile} {
		dir := newCluster(t)
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
		before := readTree(t, dir)
		if _, err := Run(newRequest(dir, "db4")); err == nil || !maps.Equal(before, readTree(t, dir)) {
			t.Errorf("without %s, the run changed files or returned %v", name, err)
		}
	}
}

func TestChangedPasswordReachesInitialUsers(t *testing.T) {
	dir := newCluster(t)
	editFile(t, dir, adminLogin, readTree(t, dir)[adminLogin], "admin:changed\n")
	mustRun(t, newRequest(dir))
	users, err := auth.ParseUsers(readTree(t, dir)["db1/initial-users"])
	if err != nil || !auth.MatchesHash(users[0].PasswordHash, "changed") {
		t.Errorf("%+v (%v)", users, err)
	}
}

func TestInvalidRequestWritesNothing(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, "a", "cluster")
	requests := []Request{newRequest(dir), newRequest(dir, "db1", "DB1"), newRequest("", "db1")}
	for _, host := range []string{"", "..", "../x", "db1:11011", "a b", "-x", "10.0.0.256", "0.0.0.0", "ca.crt", nodeName, "http://db1", "*.example.com", "dö"} {
		requests = append(requests, newRequest(dir, "db0", host))
	}
	both, unknown := newRequest(dir, "db1"), newRequest(dir, "db1")
	both.Gateways = []string{"db1"}
	unknown.Remove = []string{"db2"}
	for _, req := range append(requests, both, unknown) {
		if _, err := Run(req); !errors.As(err, new(InvalidError)) {
			t.Errorf("%q: %v", req.Nodes, err)
		}
	}
	if tree := readTree(t, parent); len(tree) > 1 {
		t.Errorf("created %q", slices.Collect(maps.Keys(tree)))
	}
}

func TestWriteErrorLeavesNoFile(t *testing.T) {
	existing, parent := newCluster(t), t.TempDir()
	defer func() { stageFile = atomicfile.Stage }()
	for dir, root := range map[string]string{existing: existing, filepath.Join(parent, "a", "cluster"): parent} {
		before := readTree(t, root)
		stageFile = func(path string, mode os.FileMode, write func(io.Writer) error) (atomicfile.Staged, error) {
			if strings.Contains(path, stateFile) {
				write = func(io.Writer) error { return errors.New("no space left") }
			}
			return atomicfile.Stage(path, mode, write)
		}
		if _, err := Run(newRequest(dir, "db4")); err == nil || !maps.Equal(before, readTree(t, root)) {
			t.Errorf("%s: the run changed files or returned %v", dir, err)
		}
	}
}

func TestNewHostsInheritSharedSettings(t *testing.T) {
	req := newRequest(filepath.Join(t.TempDir(), "cluster"), "db1", "db2")
	req.RedisNonAtomic = new(true)
	mustRun(t, req)
	for _, host := range req.Nodes {
		name := host + "/node.toml"
		editFile(t, req.Dir, name, `data = "/var/lib/unkai"`, "data = '/srv'\ncache = '4GiB'\nzone = '"+host+"'")
		editFile(t, req.Dir, name, "disable-flush-all = true", "")
	}
	editFile(t, req.Dir, "db1/node.toml", "cache =", "sync = 'off'\ncache =")

	req = newRequest(req.Dir, "db3")
	req.Gateways, req.DefaultUser = []string{"app1"}, new("app")
	warnings := strings.Join(mustRun(t, req).Warnings, "\n")
	editFile(t, req.Dir, "app1/gateway.toml", "metrics =", "prefix = 'shop:'\nmetrics = 'app1.internal:11091' #")
	req = newRequest(req.Dir)
	req.Gateways, req.Remove = []string{"app2"}, []string{"app1"}
	mustRun(t, req)

	tree := readTree(t, req.Dir)
	for name, want := range map[string]settings{
		"db3/node.toml": {
			"redis-non-atomic": true, "data": "/srv", "cache": "4GiB",
			"disable-flush-all": nil, "zone": nil, "sync": nil, "default-user": nil,
		},
		"app2/gateway.toml": {
			"redis-non-atomic": true, "default-user": "app", "cache": nil, "prefix": nil,
		},
	} {
		var got settings
		if err := toml.Unmarshal([]byte(tree[name]), &got); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for setting, value := range want {
			if got[setting] != value {
				t.Errorf("%s has %s = %v, want %v", name, setting, got[setting], value)
			}
		}
	}
	if strings.Contains(tree["app2/gateway.toml"], "app1.internal") {
		t.Error("the new gateway has the address of another")
	}
	if !strings.Contains(warnings, "for zone") || !strings.Contains(warnings, "for sync") {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestFlagReplacesSettingOnEveryHost(t *testing.T) {
	req := newRequest(newCluster(t))
	editFile(t, req.Dir, "db1/node.toml", "data =", "redis-non-atomic = false # by hand\ndata =")
	req.RedisNonAtomic = new(true)
	mustRun(t, req)
	for name, text := range readTree(t, req.Dir) {
		isSettings := strings.HasSuffix(name, nodeFile) || strings.HasSuffix(name, gatewayFile)
		isSetOnce := strings.Count(text, "redis-non-atomic") == 1 && strings.Contains(text, "redis-non-atomic = true")
		if isSetOnce != isSettings {
			t.Errorf("%s is:\n%s", name, text)
		}
	}
}
