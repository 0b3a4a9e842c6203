package limits

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// runLockout runs scenarios of testdata/lockout.py, which uses redis-py and pymemcache.
func runLockout(t *testing.T, p *harness.Process, redisAddr string, scenarios ...string) {
	t.Helper()
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache, redis").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "a library is missing (Debian: python3-pymemcache python3-redis)")
	}
	for _, scenario := range scenarios {
		t.Run(scenario, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), python, "testdata/lockout.py", scenario, p.Addr, redisAddr).CombinedOutput()
			if t.Logf("%s: %s", p.Name, out); err != nil {
				t.Error(err)
			}
		})
	}
}

func mustFetchStatus(t *testing.T, m *harness.Member) (s api.Status) {
	t.Helper()
	if err := m.GetJSON("/v1/status", &s); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestClientLimitIsReported(t *testing.T) {
	redisAddr := harness.FreeAddr(t)
	p := harness.NewServerConfig(t, "memory", "--redis", redisAddr).Start(t)
	runLockout(t, p, redisAddr, "long_pipeline", "too_many_clients")
	if s := mustFetchStatus(t, &harness.Member{Process: p}); !strings.Contains(strings.Join(s.Warnings, ""), "--max-connections") {
		t.Errorf("the warnings are %q", s.Warnings)
	}
}

func TestClientPipelinesOfMillionRequests(t *testing.T) {
	harness.RequireFullTier(t)
	c, redisAddr := &harness.Cluster{T: t}, harness.FreeAddr(t)
	c.GrowTo(3)
	runLockout(t, c.StartGateway(c.Members[0].Peer, "--redis", redisAddr).Process, redisAddr, "longest_pipelines")
}

func TestClientLoadsOnSlowDisks(t *testing.T) {
	harness.RequireFullTier(t)
	tracer := []string{
		testenv.RequireProgram(t, "strace", "strace"), "--daemonize", "--follow-forks", "--seccomp-bpf", "--output", os.DevNull,
		"--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_exit=100ms",
	}
	c := &harness.Cluster{T: t, UseDefaultTimeout: true}
	redisAddrs := []string{harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t)}
	for i := range 3 {
		c.Members = append(c.Members, &harness.Member{Dir: t.TempDir(), CommandPrefix: tracer})
		c.LaunchNode(i, c.Members[0].Peer, "--redis", redisAddrs[i], "--buckets", "16")
		c.Members[i].AwaitLog(t, `"msg":"serving"`)
	}
	c.AwaitStable(3)
	gateway := c.StartGateway(c.Members[0].Peer, "--redis", redisAddrs[3])
	runLockout(t, c.Members[0].Process, redisAddrs[0], "many_writers", "impatient_pipelines")
	runLockout(t, gateway.Process, redisAddrs[3], "many_writers", "impatient_pipelines")
}

func TestClientShortagesAtSmallGateway(t *testing.T) {
	harness.RequireFullTier(t)
	c, redisAddr := &harness.Cluster{T: t, UseDefaultTimeout: true}, harness.FreeAddr(t)
	c.GrowTo(3)
	gateway := cgroup.NewSmallMember(t)
	launchGatewayAs(c, gateway, redisAddr)
	runLockout(t, gateway.Process, redisAddr, "simultaneous_touches", "stalled_readers", "stalled_writers", "excessive_pipeline")
	gateway.AwaitLog(t, `"msg":"evicted a client connection","client":"127.0.0.1:`)
	if evicted := mustFetchStatus(t, gateway).Clients.Evicted; evicted["stalled"] == 0 || evicted["pipeline"] != 1 {
		t.Errorf("the evictions are %v", evicted)
	}
}
