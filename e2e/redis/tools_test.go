package redis

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

func expectOutput(t *testing.T, out string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if !strings.Contains(out, phrase) {
			t.Errorf("there is no %q in %s", phrase, out)
		}
	}
}

// Telegraf's inputs report no error at a master or a replica, also after a refused command.
func TestExporterTelegraf(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "inputs")
	harness.MustRunProgram(t, "go", "build", "-C", "testdata/telegraf", "-o", program)
	c := &harness.Cluster{T: t}
	var addrs, sentinels []string
	for i := range 3 {
		addrs, sentinels = append(addrs, harness.FreeAddr(t)), append(sentinels, harness.FreeAddr(t))
		c.Flags = []string{"--redis", addrs[i], "--sentinel", sentinels[i]}
		c.GrowTo(i + 1)
	}
	for i, addr := range addrs {
		harness.Eventually(t, "the sentinel knows the others", func() error {
			reply := harness.QueryOnce(t, sentinels[i], "SENTINEL", "MASTERS")
			if !strings.Contains(reply, `$"num-slaves" $"2" $"num-other-sentinels" $"2"`) {
				return harness.UnexpectedReply(reply)
			}
			return nil
		})
		redistest.Dial(t, addr).Want("PUBLISH a b", "-UNSUPPORTED ERR unknown command...")
		expectOutput(t, harness.RunProgram(t, 0, program, addr, sentinels[i]),
			"redis map[", "err:refused_publish_unknown_command", "map[total:1]", "redis_sentinel map[", "uptime_ns:",
			"redis_sentinel_masters", "redis_sentinel_replicas", "redis_sentinel_sentinels")
	}
}

// valkey-cli sends READONLY before it scans, and accepts only the error of a standalone server.
func TestValkeyCLIScansKeys(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	program := harness.RequireCondaProgram(t, "valkey-cli")
	forRedisAndUnkai(t, nil, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		redistest.Dial(t, p.Addr).Want("SET greeting hello; HSET cart apples 1", ":1")
		for _, mode := range []string{"--bigkeys", "--memkeys"} {
			expectOutput(t, harness.RunProgram(t, 0, program, "-h", host, "-p", port, mode), "greeting", "cart")
		}
	})
}

// Rspamd ignores the error of its transaction, so only the stored tokens show that it has learned.
func TestApplicationLearnsSpam(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	program := testenv.RequireProgram(t, "rspamd", "rspamd")
	template, err := os.ReadFile("testdata/rspamd.conf")
	if err != nil {
		t.Fatal(err)
	}
	const message = "From: a@example.com\r\nSubject: Offer\r\n\r\n" +
		"Cheap watches arrive today with free shipping, golden bracelets, silver rings and amazing discounts.\r\n"
	forRedisAndUnkai(t, []string{"--redis-non-atomic"}, func(t *testing.T, p *harness.Process) {
		addr := harness.FreeAddr(t)
		config := strings.NewReplacer("DIR", t.TempDir(), "REDIS_ADDR", p.Addr, "CONTROLLER_ADDR", addr,
			"UNUSED_ADDR", harness.FreeAddr(t), "TLD_FILE", harness.WriteTempConfig(t, "tld.dat", "com\n"),
		).Replace(string(template))
		rspamd := harness.StartProcess(t, "rspamd", program, "--no-fork", "--insecure",
			"--config", harness.WriteTempConfig(t, "rspamd.conf", config))
		defer rspamd.StopGracefully(t) // It must stop its worker
		rspamd.Addr = addr
		harness.Connect(t, rspamd).Close() // Waits until it listens
		client := http.Client{Timeout: harness.WaitTimeout}
		response, err := client.Post("http://"+addr+"/learnspam", "text/plain", strings.NewReader(message))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Fatal(response.Status)
		}
		store := redistest.Dial(t, p.Addr)
		store.Want("HGET RS learns_spam", `$"1"`)
		if tokens := strings.Count(store.Do("KEYS", "RS_*"), "RS_"); tokens < 10 {
			t.Errorf("Rspamd stored %d tokens", tokens)
		}
	})
}

// Valkey GLIDE has the address of one gateway, and keeps its connection when a node is killed.
func TestLibrariesGlideThroughGateway(t *testing.T) {
	harness.RequireFullTier(t)
	harness.UseGlobalNodeModules(t)
	c, _ := startRedisCluster(t)
	gateway := harness.FreeAddr(t)
	c.StartGateway(c.Members[2].Peer, "--redis", gateway)
	host, port, _ := net.SplitHostPort(gateway)
	node := testenv.RequireProgram(t, "node", "nodejs")
	cmd := exec.CommandContext(t.Context(), node, "testdata/libraries/glide.js", host, port)
	cmd.Stderr = t.Output()
	keys, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	results, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = keys.Close() // The program exits at the end of its input
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	}()
	lines := bufio.NewScanner(results)
	incrementAll := func(want string) {
		for i := range 50 {
			if _, err := fmt.Fprintf(keys, "counter%d\n", i); err != nil || !lines.Scan() || lines.Text() != want {
				t.Fatalf("counter%d is %q, want %s: %v", i, lines.Text(), want, err)
			}
		}
	}
	incrementAll("1")
	c.KillLastNode()
	incrementAll("2")
}
