package manual

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/test/testenv"
)

// site is the hosts of docs/PRODUCTION.md. Each has its own network, file system and processes. The
// scripts in testdata/hosts stand in for SSH, systemd and the package build.
type site struct {
	dir     string // $HOSTS in those scripts
	network *netns.Network
	env     []string
}

var siteHosts = []string{"workstation", "db1", "db2", "db3", "db4", "app1", "mon"}

// maxProductionCommands is the length that docs/PRODUCTION.md may have.
const maxProductionCommands = 15

// followGuide runs the commands of docs/PRODUCTION.md as they are written.
func (s *site) followGuide(t *testing.T) {
	t.Helper()
	guide := strings.Join(readShellBlocks(t, "PRODUCTION.md", "# Going to production"), "")
	if n := strings.Count(guide, "\n"); n > maxProductionCommands || strings.Contains(guide, "&&") {
		t.Errorf("the page has %d lines of commands, or joins some", n)
	}
	s.run(t, guide)
	s.env = append(s.env, "UNKAI_CONFIG="+filepath.Join(s.dir, "home/cluster/operator.toml"))
}

// TestProductionGuide sets up a cluster, and then runs the manual's procedures for operating it.
func TestProductionGuide(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.followGuide(t)
	redis := "ssh root@app1 redis-cli --no-auth-warning -u redis://$(cat ~/cluster/app.login)@127.0.0.1:6379 "
	s.await(t, redis+"set cart:1 apples", "OK")
	s.expect(t, `echo '{"key": "cart:2", "value": "pears"}' | unkai import json -`, "stored 1 key")
	s.awaitTargets(t, "db1:11090", "db2:11090", "db3:11090", s.ipOf("app1")+":11091")

	t.Run("safe defaults", func(t *testing.T) {
		s.await(t, redis+"flushall", "OK") // Once the gateway knows the caches
		s.expect(t, redis+"-n 2 flushdb", "UNSUPPORTED")
		s.expect(t, "ssh root@app1 redis-cli get cart:1", "apples")
		s.expect(t, "ssh root@app1 redis-cli --no-auth-warning -a $(cat ~/cluster/app.login) get cart:1", "apples")
		s.expect(t, "ssh root@db1 redis-cli --tls --cacert /etc/unkai/ca.crt get cart:1", "NOAUTH")
		s.expect(t, "ssh root@app1 redis-cli --tls --cacert /etc/unkai/ca.crt -h db2 get cart:1", "NOAUTH")
		s.expect(t, "! ssh root@app1 redis-cli -h db2 get cart:1 2>&1 | grep apples", "")
		s.expect(t, "! unkai user add root --can operate --login ~/cluster/backup.login 2>&1", "permission denied")
		s.expect(t, "curl -s --cacert ~/cluster/ca.crt -H 'Accept: text/html' https://db1:11080 | grep '<title>'", "<title>Unkai")
		s.expect(t, "ssh root@db1 unkai serve --check --config /etc/unkai/node.toml", "valid")
		s.expect(t, "ssh root@app1 unkai gateway --check --config /etc/unkai/gateway.toml", "valid")
		s.expect(t, "unkai debug report.tar.gz 2>&1", "3 nodes, 1 gateway")
	})
	s.runUnderLoad(t, "renew the certificates", redis, func(t *testing.T) {
		s.run(t, readShellBlocks(t, "SECURITY.md", "## Rotate certificates")[0])
		s.awaitCertificate(t, "db1/node", "db1:11080")
		s.awaitCertificate(t, "app1/gateway", "app1:11091")
	})
	s.runUnderLoad(t, "restart the nodes", redis, func(t *testing.T) {
		s.run(t, readShellBlocks(t, "CLUSTER.md", "## Restart nodes")[0])
	})
	t.Run("convert keys to hash tags", func(t *testing.T) {
		s.expect(t, redis+"hset 'limit:{joe}:a' field 1", "1")
		const setBoth = "msetnx 'limit:{joe}:c' 1 'limit:{joe}:d' 1"
		s.expect(t, redis+setBoth, "run 'unkai namespace set limit: --hash-tags'")
		s.expect(t, "! unkai namespace set limit: --hash-tags 2>&1", "docs/REDIS.md#convert-existing-keys")
		s.run(t, readShellBlocks(t, "REDIS.md", "### Convert existing keys")[0])
		s.await(t, redis+"--no-raw "+setBoth, "(integer) 1")
		s.expect(t, redis+"hget 'limit:{joe}:a' field", "1")
		s.expect(t, redis+"del 'limit:{joe}:a' 'limit:{joe}:c' 'limit:{joe}:d'", "3")
	})
	if testenv.IsThorough() {
		s.runUnderLoad(t, "replace a lost directory", redis, func(t *testing.T) {
			s.run(t, "mv ~/cluster ~/lost")
			steps := readShellBlocks(t, "reference/ACCESS.md", "## Replace a lost directory")
			s.run(t, strings.Replace(strings.Join(steps, ""), "\n", "\ncp ~/lost/app.login ~/cluster\n", 1))
			s.awaitCertificate(t, "db1/node", "db1:11080")
			s.awaitCertificate(t, "app1/gateway", "app1:11091")
			s.run(t, "unkai status --restart-safe --wait; ssh root@db2 systemctl restart unkai; unkai status --restart-safe --wait")
			s.run(t, "scp ~/cluster/prometheus/* root@mon:/etc/prometheus/; ssh root@mon systemctl restart prometheus")
		})
	}

	s.run(t, "ssh root@db2 systemctl kill unkai; ssh root@db2 mv /var/lib/unkai /var/lib/lost-disk")
	s.runUnderLoad(t, "replace a lost disk", redis, func(t *testing.T) {
		steps := readShellBlocks(t, "CLUSTER.md", "## Replace a lost disk")
		s.run(t, steps[0]+steps[1])
		s.await(t, "unkai nodes", "✕ down")
		s.await(t, "unkai nodes", " waiting ")
		s.run(t, steps[2])
		s.await(t, "unkai status", "healthy: 3 nodes, tolerates 1 node failure")
	})

	s.run(t, "ssh root@db3 systemctl kill unkai")
	s.expect(t, "! unkai status --restart-safe --http db3:11080 2>&1", "cannot tell")
	s.expect(t, "! unkai status --restart-safe 2>&1", "not safe")
	s.runUnderLoad(t, "replace a node", redis, func(t *testing.T) {
		s.run(t, "scp dist/*.deb root@db4:unkai.deb; ssh root@db4 dpkg -i unkai.deb")
		steps := readShellBlocks(t, "CLUSTER.md", "## Replace a failed node")
		s.run(t, steps[0])
		s.expect(t, "ssh root@db4 cat /etc/unkai/node.toml", "redis-non-atomic = true")
		s.await(t, "unkai nodes | grep db4", "waiting")
		s.run(t, steps[1])
		// Prometheus still has the address of db3 in its configuration.
		s.awaitTargets(t, "db1:11090", "db2:11090", "db4:11090", s.ipOf("app1")+":11091")
		s.run(t, steps[2])
		s.await(t, "unkai status", "healthy: 3 nodes, tolerates 1 node failure")
	})
	s.runUnderLoad(t, "restore a backup", redis, func(t *testing.T) {
		s.expect(t, "ssh root@db1 systemctl start unkai-backup", "3 keys in total")
		s.run(t, "unkai delete cart:1; unkai delete cart:2")
		s.run(t, readShellBlocks(t, "BACKUP.md", "## Get a deleted key back")[0])
		s.expect(t, redis+"get cart:1", "apples")
		s.expect(t, redis+"--no-raw exists cart:2", "(integer) 0")
		s.run(t, readShellBlocks(t, "BACKUP.md", "## Restore a backup")[0])
		s.expect(t, redis+"get cart:2", "pears")
	})
	// These steps follow the backup, which expects an exact number of keys.
	t.Run("inspect and rebalance", s.testInspection)
	t.Run("connect with pymemcache", s.testPythonClient)
	t.Run("remove a gateway", func(t *testing.T) {
		s.run(t, "ssh root@app1 systemctl stop unkai-gateway")
		remove := readShellBlocks(t, "CONNECTING.md", "### Stop or remove a gateway")[0]
		s.await(t, strings.ReplaceAll(remove, "app7", "app1"), "removed ")
		s.run(t, "ssh root@app1 systemctl start unkai-gateway")
		s.await(t, redis+"get cart:1", "apples")
	})
	t.Run("recover from a lost password", s.testLostPassword)
	if !testenv.IsThorough() {
		return
	}
	t.Run("configure Prometheus by hand", s.testPrometheusByHand)
	s.runUnderLoad(t, "change the CA", redis, func(t *testing.T) {
		for _, step := range readShellBlocks(t, "reference/ACCESS.md", "## Change the CA") {
			s.run(t, step+`unkai init ~/cluster
				for host in db1 db2 db4 app1; do scp ~/cluster/$host/* root@$host:/etc/unkai/; done`)
			for _, host := range []string{"db1", "db2", "db4"} {
				s.awaitCertificate(t, host+"/node", host+":11080")
			}
			s.awaitCertificate(t, "app1/gateway", "app1:11091")
		}
		s.run(t, "unkai status --restart-safe --wait; ssh root@db1 systemctl restart unkai; unkai status --restart-safe --wait")
	})
}

// testInspection runs the commands that docs/TROUBLESHOOTING.md mentions in its text.
func (s *site) testInspection(t *testing.T) {
	s.expect(t, "unkai top", "db4")
	s.expect(t, "unkai nodes --verbose", "db4")
	s.run(t, "unkai rebalance --yes --wait")
}

func (s *site) testPythonClient(t *testing.T) {
	if err := exec.Command("/usr/bin/python3", "-c", "import pymemcache").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "the Debian package python3-pymemcache is missing: %v", err)
	}
	program := readBlocks(t, "CONNECTING.md", "## memcached clients", "python")[0]
	s.expect(t, "ssh root@app1 /usr/bin/python3 - <<'END'\n"+program+"END", "b'hello'")
}

func (s *site) testLostPassword(t *testing.T) {
	s.run(t, "rm ~/cluster/admin.login")
	s.run(t, readShellBlocks(t, "SECURITY.md", "### Recover from a lost password")[0])
	s.await(t, "unkai status", "healthy: 3 nodes")
}

// testPrometheusByHand waits for a whole scrape interval, which is too long for the quick tier.
func (s *site) testPrometheusByHand(t *testing.T) {
	config := readBlocks(t, "TROUBLESHOOTING.md", "## Set up Prometheus", "yaml")[0]
	s.run(t, "cat >prometheus.yml <<'END'\n"+config+"END")
	s.run(t, "scp prometheus.yml $SOURCE/monitoring/alerts.yml root@mon:/etc/prometheus/")
	s.run(t, "ssh root@mon systemctl restart prometheus")
	s.awaitTargets(t, "db1:11090", "db2:11090", "db4:11090", s.ipOf("app1")+":11091")
}

// awaitCertificate waits until an address presents a certificate of the cluster's directory.
func (s *site) awaitCertificate(t *testing.T, file, address string) {
	t.Helper()
	serial := s.run(t, "openssl x509 -noout -serial -in ~/cluster/"+file+".crt")
	s.await(t, "openssl s_client -connect "+address+" </dev/null 2>&1 | openssl x509 -noout -serial", serial)
}

// readShellBlocks returns the sh blocks of the section of a page that starts with heading.
func readShellBlocks(t *testing.T, page, heading string) []string {
	t.Helper()
	return readBlocks(t, page, heading, "sh")
}

// readBlocks returns the code blocks in one language of the section of a page that starts with heading.
func readBlocks(t *testing.T, page, heading, language string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(harness.RepoPath("docs/" + page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut("\n"+string(text), "\n"+heading)
	level, _, _ := strings.Cut(heading, " ")
	section, _, _ = strings.Cut(section, "\n"+level+" ")
	fenced := regexp.MustCompile("(?s)```" + language + "\n(.*?) *```")
	for _, match := range fenced.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block under %q", page, language, heading)
	}
	return blocks
}

func newSite(t *testing.T) *site {
	t.Helper()
	for program, pkg := range map[string]string{"prometheus": "prometheus", "redis-cli": "redis-tools", "openssl": "openssl", "curl": "curl", "dpkg-deb": "dpkg", "nsenter": "util-linux"} {
		testenv.RequireProgram(t, program, pkg)
	}
	s := &site{network: netns.New(t, len(siteHosts))}
	// The user unkai must reach the binary, which rules out t.TempDir.
	var err error
	s.dir, err = os.MkdirTemp("/tmp", "unkai-site")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := exec.Command("sh", "-c", "tail -n 25 "+s.dir+"/*.log").CombinedOutput()
			t.Logf("%s", logs)
		}
		if err := os.RemoveAll(s.dir); err != nil {
			t.Error(err)
		}
	})
	s.env = []string{"HOSTS=" + s.dir, "SOURCE=" + harness.RepoPath("."), "HOME=" + s.dir + "/home", "PATH=" + s.dir + "/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	hosts := "127.0.0.1 localhost\n"
	for _, name := range siteHosts {
		hosts += s.ipOf(name) + " " + name + "\n"
	}
	const prepare = `cp -r testdata/hosts "$0/bin"; cp "$1" "$0/unkai"; cd "$0"; chmod 755 . unkai; cat >hosts
		mkdir -p home/packaging; mv bin/build home/packaging`
	if err := harness.RunWithInput([]byte(hosts), "sh", "-ec", prepare, s.dir, harness.BinaryPath(t)); err != nil {
		t.Fatal(err)
	}
	if !testenv.IsThorough() { // As Cluster.TimeoutFlags does for other tests, which share the machine
		if err := os.WriteFile(s.dir+"/service.env", []byte("UNKAI_REQUEST_TIMEOUT=10s\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for i, name := range siteHosts {
		s.boot(t, i, name)
	}
	return s
}

func (s *site) ipOf(name string) string { return s.network.HostIP(slices.Index(siteHosts, name)) }

// boot starts a host. All its processes end with the test.
func (s *site) boot(t *testing.T, i int, name string) {
	t.Helper()
	cmd := exec.Command("nsenter", "--net=/run/netns/"+s.network.HostName(i), "unshare", "--mount", "--uts", "--pid", "--fork", s.dir+"/bin/boot", name)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = s.env, &stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		err = cmd.Wait()
		testenv.SkipOrFailInCI(t, "creating a host with overlay mounts: %v: %s", err, &stderr)
	}
	t.Cleanup(func() {
		if err := errors.Join(stdin.Close(), cmd.Wait()); err != nil {
			t.Errorf("stop %s: %v", name, err)
		}
	})
	if err := os.WriteFile(filepath.Join(s.dir, name+".pid"), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// command returns a command that runs a script on the workstation.
func (s *site) command(ctx context.Context, script string) *exec.Cmd {
	enter := `exec nsenter --target "$(cat "$HOSTS/workstation.pid")" --mount --net --uts bash -euc "cd; $0"`
	cmd := exec.CommandContext(ctx, "sh", "-c", enter, script)
	cmd.Env, cmd.WaitDelay = s.env, time.Second
	return cmd
}

// try returns the standard output of a script, which must succeed and print want.
func (s *site) try(ctx context.Context, script, want string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*harness.WaitTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := s.command(ctx, script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err == nil && !strings.Contains(string(out), want) {
		err = fmt.Errorf("the output lacks %q", want)
	}
	if err != nil {
		return "", fmt.Errorf("$ %s\n%s%s%w", script, out, &stderr, err)
	}
	return string(out), nil
}

func (s *site) expect(t *testing.T, script, want string) string {
	t.Helper()
	out, err := s.try(t.Context(), script, want)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("$ %s\n%s", script, out)
	return out
}

func (s *site) run(t *testing.T, script string) string {
	t.Helper()
	return s.expect(t, script, "")
}

func (s *site) await(t *testing.T, script, want string) {
	t.Helper()
	harness.Eventually(t, "the output has "+want, func() error {
		_, err := s.try(t.Context(), script, want)
		return err
	})
}

// runUnderLoad runs a step while redis-cli increments a counter through the gateway. Every reply must
// be the next number.
func (s *site) runUnderLoad(t *testing.T, name, redis string, step func(*testing.T)) {
	t.Helper()
	isOK := t.Run(name, func(t *testing.T) {
		const maxRequests = "100000"
		load := s.command(t.Context(), "rm -f stop; for i in $(seq "+maxRequests+"); do [ ! -e stop ] || break; echo incr counter; sleep 0.02; done | "+redis)
		stdout, err := load.StdoutPipe()
		if err := errors.Join(err, load.Start()); err != nil {
			t.Fatal(err)
		}
		replies := bufio.NewReader(stdout)
		first, err := replies.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		step(t)
		s.run(t, "touch stop")
		rest, err := io.ReadAll(replies)
		if err := errors.Join(err, load.Wait()); err != nil {
			t.Fatal(err)
		}
		previous, err := strconv.Atoi(strings.TrimSpace(first))
		if err != nil || len(rest) == 0 {
			t.Fatalf("the replies are %q and %q", first, rest)
		}
		for line := range strings.Lines(string(rest)) {
			previous++
			if line != fmt.Sprintln(previous) {
				t.Fatalf("got the reply %q, want %d", line, previous)
			}
		}
	})
	if !isOK {
		t.FailNow()
	}
}

// awaitTargets waits until Prometheus has exactly these targets, and has scraped each.
func (s *site) awaitTargets(t *testing.T, want ...string) {
	t.Helper()
	slices.Sort(want)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: harness.WaitTimeout}
	harness.Eventually(t, "Prometheus scrapes "+strings.Join(want, ", "), func() error {
		resp, err := client.Get("http://" + s.ipOf("mon") + ":9090/api/v1/targets")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var body struct {
			Data struct {
				ActiveTargets []struct {
					Labels            struct{ Instance string }
					Health, LastError string
				}
			}
		}
		if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
			return err
		}
		var got []string
		for _, target := range body.Data.ActiveTargets {
			if target.Health != "up" {
				return fmt.Errorf("%s is %s: %s", target.Labels.Instance, target.Health, target.LastError)
			}
			got = append(got, target.Labels.Instance)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return fmt.Errorf("the targets are %q", got)
		}
		return nil
	})
}
