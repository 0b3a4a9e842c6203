package redis

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// Each library has its default settings, so it may resend requests. Its counter must equal its number of results.
func TestLibrariesRepeatNothingInGracefulStops(t *testing.T) {
	harness.RequireFullTier(t)
	harness.UseGlobalNodeModules(t)
	node := []string{testenv.RequireProgram(t, "node", "nodejs"), "testdata/stops/count.js"}
	php := []string{testenv.RequireProgram(t, "php", "php-cli"), "testdata/stops/count.php"}
	goCounter := filepath.Join(t.TempDir(), "counter")
	harness.MustRunProgram(t, "go", "build", "-C", "testdata/go", "-o", goCounter, "./stops")
	commands := map[string][]string{
		"go-redis":         {goCounter},
		"redis-py":         {requireCurrentPython(t), "testdata/stops/count.py"},
		"redis-rb":         {testenv.RequireProgram(t, "ruby", "ruby"), "testdata/stops/count.rb"},
		"phpredis":         php,
		"predis":           php,
		"node-redis":       node,
		"ioredis":          node,
		"ioredis-pipeline": node,
		"ioredis-watch":    node,
	}
	for key, command := range commands {
		t.Run(key, func(t *testing.T) { countThroughStops(t, key, command) })
	}
}

func countThroughStops(t *testing.T, key string, command []string) {
	addr := harness.FreeAddr(t)
	config := harness.NewServerConfig(t, "disk", "--redis", addr)
	server := config.Start(t)
	host, port, _ := strings.Cut(addr, ":")
	var results bytes.Buffer
	cmd := exec.Command(command[0], append(command[1:len(command):len(command)], host, port, key)...)
	cmd.Stdout = &results
	counter := harness.StartCommand(t, key, cmd)
	for range 30 {
		before := harness.QueryOnce(t, addr, "GET", key)
		harness.Eventually(t, "the counter rises", func() error {
			if harness.QueryOnce(t, addr, "GET", key) == before {
				return fmt.Errorf("it is %s: %s", before, counter.Output)
			}
			return nil
		})
		server.StopGracefully(t)
		server = config.Start(t)
	}
	client := redistest.Dial(t, addr)
	client.Want("SET stop 1", "+OK")
	harness.Eventually(t, "the program exits", func() error {
		if !counter.HasExited() {
			return harness.ErrNotYet
		}
		return nil
	})
	client.Want("GET "+key, fmt.Sprintf("$%q", strings.TrimSpace(results.String())))
	t.Logf("%s increments", strings.TrimSpace(results.String()))
}
