package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// runLockout runs scenarios of testdata/clients/lockout.py, which uses redis-py and pymemcache.
func runLockout(t *testing.T, p *process, redisAddr string, scenarios ...string) {
	t.Helper()
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache, redis").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "a library is missing (Debian: python3-pymemcache python3-redis)")
	}
	for _, scenario := range scenarios {
		t.Run(scenario, func(t *testing.T) {
			out, err := exec.CommandContext(t.Context(), python, "testdata/clients/lockout.py", scenario, p.addr, redisAddr).CombinedOutput()
			if t.Logf("%s: %s", p.name, out); err != nil {
				t.Error(err)
			}
		})
	}
}

func mustFetchStatus(t *testing.T, m *member) (s api.Status) {
	t.Helper()
	if err := m.getJSON("/v1/status", &s); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestClientLimitIsReported(t *testing.T) {
	redisAddr := freeAddr(t)
	p := newServerConfig(t, "memory", "--redis", redisAddr).start(t)
	runLockout(t, p, redisAddr, "long_pipeline", "too_many_clients")
	if s := mustFetchStatus(t, &member{process: p}); !strings.Contains(strings.Join(s.Warnings, ""), "--max-connections") {
		t.Errorf("the warnings are %q", s.Warnings)
	}
}

func TestClientPipelinesOfMillionRequests(t *testing.T) {
	requireFullTier(t)
	c, redisAddr := &cluster{t: t}, freeAddr(t)
	c.growTo(3)
	runLockout(t, c.startGateway(c.members[0].peer, "--redis", redisAddr).process, redisAddr, "longest_pipelines")
}

func TestClientLoadsOnSlowDisks(t *testing.T) {
	requireFullTier(t)
	tracer := []string{
		testenv.RequireProgram(t, "strace", "strace"), "--daemonize", "--follow-forks", "--seccomp-bpf", "--output", os.DevNull,
		"--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_exit=100ms",
	}
	c := &cluster{t: t, useDefaultTimeout: true}
	redisAddrs := []string{freeAddr(t), freeAddr(t), freeAddr(t), freeAddr(t)}
	for i := range 3 {
		c.members = append(c.members, &member{dir: t.TempDir(), commandPrefix: tracer})
		c.launchNode(i, c.members[0].peer, "--redis", redisAddrs[i], "--buckets", "16")
		c.members[i].awaitLog(t, `"msg":"serving"`)
	}
	c.awaitStable(3)
	gateway := c.startGateway(c.members[0].peer, "--redis", redisAddrs[3])
	runLockout(t, c.members[0].process, redisAddrs[0], "many_writers", "impatient_pipelines")
	runLockout(t, gateway.process, redisAddrs[3], "many_writers", "impatient_pipelines")
}

func TestClientShortagesAtSmallGateway(t *testing.T) {
	requireFullTier(t)
	c, redisAddr := &cluster{t: t, useDefaultTimeout: true}, freeAddr(t)
	c.growTo(3)
	gateway := newSmallMember(t)
	launchGatewayAs(c, gateway, redisAddr)
	runLockout(t, gateway.process, redisAddr, "simultaneous_touches", "stalled_readers", "stalled_writers", "excessive_pipeline")
	gateway.awaitLog(t, `"msg":"evicted a client connection","client":"127.0.0.1:`)
	if evicted := mustFetchStatus(t, gateway).Clients.Evicted; evicted["stalled"] == 0 || evicted["pipeline"] != 1 {
		t.Errorf("the evictions are %v", evicted)
	}
}
