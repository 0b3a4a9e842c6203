package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// application is a program in testdata/frameworks with one of the protocols. It takes its settings from
// docs/FRAMEWORKS.md. Each run is one visit of a user: it uses the cache, writes several keys, clears the cache, and
// prints the session's ID and number of visits.
type application struct {
	interpreter, script, protocol string
	session                       string // Empty before the first visit
	visits                        int
}

func (a *application) visit(t *testing.T, s *site) {
	script := harness.RepoPath("e2e/manual/testdata/frameworks/" + a.script)
	manual := harness.RepoPath("docs/FRAMEWORKS.md")
	out := s.run(t, strings.Join([]string{"ssh root@app1", a.interpreter, script, manual, a.protocol, a.session}, " "))
	a.visits++
	session, visits, _ := strings.Cut(strings.TrimSpace(out), " ")
	if visits != fmt.Sprint(a.visits) {
		t.Errorf("the session has counted %q visits, want %d", visits, a.visits)
	}
	a.session = session
}

// The cluster has only the settings of docs/PRODUCTION.md, and no process restarts.
func TestFrameworksRunOnProductionCluster(t *testing.T) {
	harness.RequireFullTier(t)
	pythonEnv := os.Getenv("UNKAI_PYTHON_ENV")
	if pythonEnv == "" {
		t.Skip("UNKAI_PYTHON_ENV is not set; .ci/run full sets it if micromamba is installed")
	}
	ruby, php := testenv.RequireProgram(t, "ruby", "ruby"), testenv.RequireProgram(t, "php", "php-cli")
	harness.UseGlobalNodeModules(t)
	node := "NODE_PATH=" + os.Getenv("NODE_PATH") + " " + testenv.RequireProgram(t, "node", "nodejs")
	applications := []*application{
		{interpreter: "/usr/bin/python3", script: "visit.py", protocol: "memcached"},
		{interpreter: filepath.Join(pythonEnv, "bin/python"), script: "visit.py", protocol: "redis"},
		{interpreter: ruby, script: "visit.rb", protocol: "memcached"},
		{interpreter: ruby, script: "visit.rb", protocol: "redis"},
		{interpreter: php, script: "visit.php", protocol: "memcached"},
		{interpreter: php, script: "visit.php", protocol: "redis"},
		{interpreter: node, script: "visit.mjs", protocol: "redis"},
	}
	s := newSite(t)
	visitAll := func(step string) {
		for _, a := range applications {
			t.Run(step+"/"+a.script+"/"+a.protocol, func(t *testing.T) { a.visit(t, s) })
		}
	}
	s.followGuide(t)
	s.await(t, "ssh root@app1 redis-cli -n 1 flushdb", "OK") // The gateway knows the user and the caches
	s.await(t, "unkai status", "healthy: 3 nodes, tolerates 1 node failure")
	visitAll("healthy")
	s.run(t, "ssh root@db1 systemctl kill unkai")
	visitAll("node down")
	s.run(t, "ssh root@db1 systemctl start unkai")
	s.await(t, "unkai status", "healthy: 3 nodes, tolerates 1 node failure")
	visitAll("node back")
	if nodes := s.run(t, "unkai nodes"); strings.Contains(nodes, "refused") {
		t.Errorf("a request of a framework was refused:\n%s", nodes)
	}
}
