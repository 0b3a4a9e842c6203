package redis

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// forRedisAndUnkai runs a test on the Redis port, and on Redis to validate the test itself.
func forRedisAndUnkai(t *testing.T, flags []string, test func(t *testing.T, p *harness.Process)) {
	t.Run("redis", func(t *testing.T) { test(t, &harness.Process{Name: "redis", Addr: testenv.StartRedis(t)}) })
	t.Run("unkai", func(t *testing.T) {
		addr := harness.FreeAddr(t)
		harness.NewServerConfig(t, "disk", append([]string{"--redis", addr}, flags...)...).Start(t)
		test(t, &harness.Process{Name: "unkai", Addr: addr})
	})
}

// runRedisLibraries runs a program from testdata/libraries. Only caches may need --redis-non-atomic.
func runRedisLibraries(t *testing.T, command []string, uses ...string) {
	for _, use := range uses {
		t.Run(use, func(t *testing.T) {
			flags := []string{fmt.Sprint("--redis-non-atomic=", use == "caches")}
			forRedisAndUnkai(t, flags, func(t *testing.T, p *harness.Process) {
				host, port := p.HostPort(t)
				harness.RunClient(t, p, command[0], slices.Concat(command[1:], []string{host, port, use})...)
			})
		})
	}
}

func TestLibrariesForRedis(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	for _, language := range []struct {
		program       string
		debianPackage string
		file          string
		uses          string
	}{
		{"/usr/bin/python3", "python3", "libraries.py", "sessions locks limiters caches"},
		{"php", "php-cli", "libraries.php", "sessions locks limiters caches"},
		{"ruby", "ruby", "libraries.rb", "sessions limiters caches"},
		{"node", "nodejs", "libraries.js", "sessions locks limiters"},
	} {
		t.Run(language.file, func(t *testing.T) {
			program := testenv.RequireProgram(t, language.program, language.debianPackage)
			if language.program == "node" {
				harness.UseGlobalNodeModules(t)
			}
			file := filepath.Join("testdata/libraries", language.file)
			// Without a use, the program only loads its libraries and connects.
			host, port, _ := net.SplitHostPort(testenv.StartRedis(t))
			if out, err := exec.Command(program, file, host, port).CombinedOutput(); err != nil {
				testenv.SkipOrFailInCI(t, "a library is missing (.ci/run full tools): %s", out)
			}
			runRedisLibraries(t, []string{program, file}, strings.Fields(language.uses)...)
		})
	}
	t.Run("go", func(t *testing.T) {
		program := filepath.Join(t.TempDir(), "libraries")
		if out, err := exec.Command("go", "build", "-C", "testdata/go", "-o", program).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		runRedisLibraries(t, []string{program}, "locks", "limiters")
	})
}

func TestRedisCommandLineTools(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	forRedisAndUnkai(t, nil, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		for _, test := range []struct {
			command string
			input   string
			want    string
		}{
			{"redis-benchmark -q -n 200 -c 10 -t get,set,incr", "", "INCR: "},
			{"redis-cli get counter:__rand_int__", "", "200\n"},
			{"redis-cli -3 --no-raw", "hset h f v\nhgetall h\n", `1# "f" => "v"`},
			{"redis-cli -n 1 --pipe", "set a 1\r\nincr a\r\n", "errors: 0, replies: 2"},
			{"redis-cli -n 1 --scan", "", "a\n"},
			{"redis-cli --bigkeys", "", "1 hashs with 1 fields"},
		} {
			words := strings.Fields(test.command)
			cmd := exec.Command(testenv.RequireProgram(t, words[0], "redis-tools"), append([]string{"-h", host, "-p", port}, words[1:]...)...)
			cmd.Stdin = strings.NewReader(test.input)
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), test.want) || strings.Contains(string(out), "WARN") {
				t.Errorf("%s: %v\n%s", test.command, err, out)
			}
		}
	})
}

func TestExporterForRedis(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	program := testenv.RequireProgram(t, "prometheus-redis-exporter", "prometheus-redis-exporter")
	forRedisAndUnkai(t, nil, func(t *testing.T, p *harness.Process) {
		addr := harness.FreeAddr(t)
		exporter := harness.StartProcess(t, "exporter", program, "-redis.addr", p.Addr, "-web.listen-address", addr)
		exporter.HTTPAddr = addr
		harness.Eventually(t, "the exporter listens", func() error {
			conn, err := net.Dial("tcp", addr)
			if err == nil {
				conn.Close()
			}
			return err
		})
		_, metrics := exporter.HTTPGet(t, "/metrics")
		for _, want := range []string{
			"up 1", `exporter_last_scrape_error{err=""} 0`, "connected_clients ", "commands_processed_total ",
			"keyspace_hits_total ", "memory_used_bytes ", "uptime_in_seconds ", `db_keys{db="db0"} `,
		} {
			if !strings.Contains(metrics, "\nredis_"+want) {
				t.Errorf("the metrics lack redis_%s", want)
			}
		}
		exporter.Kill(t) // Its output is complete only after it exits.
		for line := range strings.Lines(exporter.Output.String()) {
			if strings.Contains(line, "level=error") && !strings.Contains(line, "ONCE ONLY: cmd LATENCY") {
				t.Error(line)
			}
		}
	})
}
