package clients

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// runWithEachProtocol runs a client with the text protocol and with the binary protocol.
func runWithEachProtocol(t *testing.T, p *harness.Process, program string, args ...string) {
	host, port := p.HostPort(t)
	for _, protocol := range []string{"text", "binary"} {
		t.Run(protocol, func(t *testing.T) {
			harness.RunClient(t, p, program, append(slices.Clone(args), host, port, protocol)...)
		})
	}
}

func TestClientPython(t *testing.T) {
	t.Parallel()
	// Only Debian's interpreter sees Debian's Python packages.
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "pymemcache is missing (Debian: python3-pymemcache)")
	}
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		harness.RunClient(t, p, python, "testdata/client.py", host, port)
	})
}

// requirePylibmc returns a Python that has pylibmc, or skips the test.
func requirePylibmc(t testing.TB) string {
	t.Helper()
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pylibmc").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "pylibmc is missing (Debian: python3-pylibmc)")
	}
	return python
}

func requireBmemcached(t testing.TB, python string) {
	t.Helper()
	if err := exec.Command(python, "-c", "import bmemcached").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "bmemcached is missing (Debian: python3-binary-memcached)")
	}
}

func TestClientPylibmc(t *testing.T) {
	t.Parallel()
	python := requirePylibmc(t)
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		runWithEachProtocol(t, p, python, "testdata/client_pylibmc.py")
	})
}

// requirePHP returns a PHP that has the memcached extension, or skips the test.
func requirePHP(t testing.TB) string {
	t.Helper()
	program := testenv.RequireProgram(t, "php", "php-cli")
	if err := exec.Command(program, "-r", "exit(extension_loaded('memcached') ? 0 : 1);").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "memcached for PHP is missing (Debian: php-memcached)")
	}
	return program
}

func TestClientPHP(t *testing.T) {
	t.Parallel()
	program := requirePHP(t)
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		runWithEachProtocol(t, p, program, "testdata/client.php")
	})
}

// requireDalli returns a Ruby that has Dalli, or skips the test.
func requireDalli(t testing.TB) string {
	t.Helper()
	program := testenv.RequireProgram(t, "ruby", "ruby")
	if err := exec.Command(program, "-e", "require 'dalli'").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "Dalli is missing (Debian: ruby-dalli)")
	}
	return program
}

func TestClientDalli(t *testing.T) {
	t.Parallel()
	program := requireDalli(t)
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		harness.RunClient(t, p, program, "testdata/client.rb", host, port)
	})
}

// requireMemjs returns a Node.js that has memjs, or skips the test.
func requireMemjs(t testing.TB) string {
	t.Helper()
	program := testenv.RequireProgram(t, "node", "nodejs")
	harness.UseGlobalNodeModules(t)
	if err := exec.Command(program, "-e", "require('memjs')").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "memjs is missing (npm install -g memjs)")
	}
	return program
}

func TestClientMemjs(t *testing.T) {
	t.Parallel()
	program := requireMemjs(t)
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		harness.RunClient(t, p, program, "testdata/client.js", host, port)
	})
}

func TestClientBmemcached(t *testing.T) {
	t.Parallel()
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	requireBmemcached(t, python)
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		harness.RunClient(t, p, python, "testdata/client_bmemcached.py", host, port)
	})
}

func TestClientPerl(t *testing.T) {
	t.Parallel()
	perl := testenv.RequireProgram(t, "perl", "perl")
	for _, class := range []string{"Cache::Memcached", "Cache::Memcached::Fast"} {
		t.Run(class, func(t *testing.T) {
			if err := exec.Command(perl, "-M"+class, "-e", "1").Run(); err != nil {
				testenv.SkipOrFailInCI(t, "%s is missing (Debian: libcache-memcached-perl, libcache-memcached-fast-perl)", class)
			}
			harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
				host, port := p.HostPort(t)
				harness.RunClient(t, p, perl, "testdata/client.pl", host, port, class)
			})
		})
	}
}

func TestClientC(t *testing.T) {
	t.Parallel()
	gcc := testenv.RequireProgram(t, "gcc", "gcc libc6-dev")
	program := filepath.Join(t.TempDir(), "client")
	out, err := exec.Command(gcc, "-Wall", "-o", program, "testdata/client.c", "-lmemcached").CombinedOutput()
	if bytes.Contains(out, []byte("libmemcached/memcached.h: No such file")) {
		testenv.SkipOrFailInCI(t, "libmemcached is missing (Debian: libmemcached-dev)")
	} else if err != nil {
		t.Fatalf("compiling the client: %v\n%s", err, out)
	}
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		runWithEachProtocol(t, p, program)
	})
}

// memccapable is libmemcached's conformance test for servers.
func TestClientMemccapable(t *testing.T) {
	t.Parallel()
	program := testenv.RequireProgram(t, "memccapable", "libmemcached-tools")
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		host, port := p.HostPort(t)
		out, err := exec.Command(program, "-h", host, "-p", port, "-t", "30").CombinedOutput()
		if err != nil || !bytes.Contains(out, []byte("All tests passed")) || bytes.Contains(out, []byte("[FAIL]")) {
			t.Errorf("memccapable: %v\n%s", err, out)
		}
	})
}

// The command-line tools of libmemcached work over the binary protocol.
func TestClientTools(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "memccat", "libmemcached-tools")
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		file := filepath.Join(t.TempDir(), "tool")
		if err := os.WriteFile(file, []byte("its value"), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			tool, arg, wantOutput string
			wantErr               bool
		}{
			{"memccp", file, "", false}, {"memccat", "tool", "its value", false}, {"memctouch", "tool", "", false},
			{"memcexist", "tool", "", false}, {"memcstat", "", "get_hits: 1", false}, {"memcrm", "tool", "", false}, {"memcexist", "tool", "", true},
			{"memcflush", "", "", false},
		} {
			args := []string{"--binary", "--servers=" + p.Addr}
			if c.arg != "" {
				args = append(args, c.arg)
			}
			out, err := exec.Command(c.tool, args...).CombinedOutput()
			if (err != nil) != c.wantErr || !bytes.Contains(out, []byte(c.wantOutput)) {
				t.Errorf("%s %s: %v\n%s", c.tool, c.arg, err, out)
			}
		}
	})
}

func TestClientGo(t *testing.T) {
	t.Parallel()
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		c := memcache.New(p.Addr)
		c.Timeout = harness.WaitTimeout
		t.Cleanup(func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		})
		check := func(what string, err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", what, err, want)
			}
		}
		value := func(key string, want []byte, flags uint32) *memcache.Item {
			t.Helper()
			it, err := c.Get(key)
			if err != nil {
				t.Fatalf("get %s: %v", key, err)
			}
			if !bytes.Equal(it.Value, want) || it.Flags != flags {
				t.Errorf("%s is %.50q with flags %d, want %.50q with %d", key, it.Value, it.Flags, want, flags)
			}
			return it
		}
		check("ping", c.Ping(), nil)
		check("flush", c.FlushAll(), nil)
		binary := []byte("\x00\r\nEND\r\n\xff")
		large := bytes.Repeat([]byte("0123456789"), 100_000)
		check("set", c.Set(&memcache.Item{Key: "k", Value: binary, Flags: 1 << 31}), nil)
		value("k", binary, 1<<31)
		check("set large", c.Set(&memcache.Item{Key: "large", Value: large}), nil)
		value("large", large, 0)
		_, err := c.Get("none")
		check("get of a missing key", err, memcache.ErrCacheMiss)

		var keys []string
		for i := range 300 {
			key := fmt.Sprintf("many%d", i)
			keys = append(keys, key)
			if i%2 == 0 {
				check("set", c.Set(&memcache.Item{Key: key, Value: []byte(key)}), nil)
			}
		}
		items, err := c.GetMulti(keys)
		check("multi-get", err, nil)
		if len(items) != 150 || string(items["many298"].Value) != "many298" {
			t.Errorf("multi-get found %d items", len(items))
		}

		check("add", c.Add(&memcache.Item{Key: "k", Value: binary}), memcache.ErrNotStored)
		check("add new", c.Add(&memcache.Item{Key: "new", Value: []byte("y")}), nil)
		check("replace", c.Replace(&memcache.Item{Key: "nope"}), memcache.ErrNotStored)
		check("append", c.Append(&memcache.Item{Key: "new", Value: []byte("z")}), nil)
		check("prepend", c.Prepend(&memcache.Item{Key: "new", Value: []byte("x")}), nil)
		first, second := value("new", []byte("xyz"), 0), value("new", []byte("xyz"), 0)
		first.Value, second.Value = []byte("mine"), []byte("late")
		check("cas", c.CompareAndSwap(first), nil)
		check("late cas", c.CompareAndSwap(second), memcache.ErrCASConflict)
		value("new", []byte("mine"), 0)

		check("set", c.Set(&memcache.Item{Key: "n", Value: []byte("10")}), nil)
		if n, err := c.Increment("n", 5); err != nil || n != 15 {
			t.Errorf("increment returned %d, %v", n, err)
		}
		if n, err := c.Decrement("n", 20); err != nil || n != 0 {
			t.Errorf("decrement returned %d, %v", n, err)
		}
		_, err = c.Increment("none", 1)
		check("increment of a missing key", err, memcache.ErrCacheMiss)

		check("touch", c.Touch("k", 1000), nil)
		check("touch of a missing key", c.Touch("none", 1000), memcache.ErrCacheMiss)
		it, err := c.GetAndTouch("k", 2000)
		check("get and touch", err, nil)
		if !bytes.Equal(it.Value, binary) {
			t.Errorf("get and touch found %q", it.Value)
		}
		check("delete", c.Delete("k"), nil)
		check("delete again", c.Delete("k"), memcache.ErrCacheMiss)

		check("set", c.Set(&memcache.Item{Key: "short", Value: []byte("x"), Expiration: 1}), nil)
		harness.Eventually(t, "a value with a TTL of one second expires", func() error {
			if _, err := c.Get("short"); !errors.Is(err, memcache.ErrCacheMiss) {
				return errors.Join(harness.ErrNotYet, err)
			}
			return nil
		})
	})
}
