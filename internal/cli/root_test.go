package cli

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"unkai/internal/cli/command"
	"unkai/internal/node"
	"unkai/internal/process/lifecycle"
)

func TestUsageErrors(t *testing.T) {
	file := writeTempFile(t, "max-value = 12\n")
	for _, test := range []struct {
		args []string
		env  map[string]string
		want []string
	}{
		{[]string{"serv"}, nil, []string{`unkai: unknown command "serv"; did you mean "serve"?`, "See 'unkai --help'."}},
		{[]string{"serve", "here"}, nil, []string{`unexpected argument "here": this command takes no arguments`, "See 'unkai serve --help'."}},
		{[]string{"serve", "--max-conns", "3"}, nil, []string{"unknown flag: --max-conns; did you mean --max-connections?"}},
		{[]string{"serve", "--sync", "often"}, nil, []string{"--sync", "must be always, interval or off"}},
		{[]string{"serve", "--cache", "12q"}, nil, []string{"--cache", "must be a size"}},
		{[]string{"serve"}, map[string]string{"UNKAI_STORE": "tape"}, []string{`unkai serve: UNKAI_STORE: store: "tape": must be disk or memory`}},
		{[]string{"serve", "--config", file}, nil, []string{"max-value: 12 ", "(from " + file + ":1)"}},
		{[]string{"serve", "--config", "/nowhere/unkai.toml"}, nil, []string{"/nowhere/unkai.toml"}},
		{[]string{"serve", "--join", "10.0.0.1"}, nil, []string{"join: ", "is not HOST:PORT", "(from --join)"}},
		{[]string{"serve"}, map[string]string{"UNKAI_JOIN": "a"}, []string{"is not HOST:PORT", "(from UNKAI_JOIN)"}},
		{[]string{"serve", "--r", "0", "--w", "4"}, nil, []string{"quorum 3:0:4: R and W must be from 1 to N", "(from --r, --w)"}},
		{[]string{"serve", "--peer", "here"}, nil, []string{"peer: ", "(from --peer)"}},
		{[]string{"serve", "--peer", "x", "--listen", "x"}, nil,
			[]string{"unkai serve: listen: ", "\nunkai serve: peer: "}},
		{[]string{"status", "--http", "off"}, nil, []string{"http: "}},
		{[]string{"completion"}, nil, []string{"unkai completion: "}},
		{[]string{"completion", "tcsh"}, nil, []string{"tcsh"}},
		{[]string{"version", "x"}, nil, []string{`unexpected argument "x"`}},
		{[]string{"status", "--http", "here"}, nil, []string{`http: "here" is not HOST:PORT, as in 127.0.0.1:11080`}},
		{[]string{"serve", "--listen", "11211"}, nil, []string{`listen: "11211" is not HOST:PORT, as in 127.0.0.1:11211 (from --listen)`}},
		{[]string{"gateway", "--join", "a:1", "--listen", "11211"}, nil, []string{`listen: "11211" is neither HOST:PORT, as in 127.0.0.1:11211, nor the path of a Unix socket (from --listen)`}},
		{[]string{"import", "memcached", "here"}, nil, []string{`memcached: "here" is not HOST:PORT, as in 127.0.0.1:11211`}},
		{[]string{"restore", "x", "--endpoint", "a:1,here"}, nil, []string{`endpoint: "here" is not HOST:PORT`}},
		{[]string{"verify", "--endpoints", "here"}, nil, []string{`endpoints: "here" is not HOST:PORT`}},
		{[]string{"bench", "--endpoint", "here"}, nil, []string{`endpoint: "here" is not HOST:PORT`}},
		{[]string{"explain", ""}, nil, []string{`invalid key "": it is 0 bytes long, but must be 1 to 250`}},
		{[]string{"locate", "k", strings.Repeat("k", 251)}, nil, []string{"it is 251 bytes long, but must be 1 to 250"}},
		{[]string{"plan", "detach"}, nil, []string{"usage: 'unkai plan detach NODE…'; 'unkai nodes' lists the nodes"}},
		{[]string{"weigh", "a", "-1"}, nil, []string{"unkai weigh: -1: negative numbers are not allowed"}},
		{[]string{"job", "stop"}, nil, []string{`unknown command "stop" for "unkai job"`}},
	} {
		t.Run(strings.Join(test.args, " "), func(t *testing.T) {
			s := newTestApp()
			s.env = test.env
			s.start = func(context.Context, node.Config) (command.Server, error) {
				return nil, errors.New("the node was started despite a usage error")
			}
			code := s.run(test.args...)
			if code != exitUsage || s.out.String() != "" {
				t.Errorf("exit code %d, stdout %q", code, s.out.String())
			}
			checkContains(t, "stderr", s.err.String(), test.want...)
		})
	}
}

func TestVersion(t *testing.T) {
	s := newTestApp()
	if code := s.run("version"); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "version", s.out.String(), "unkai "+lifecycle.Version, "go1.")
	s = newTestApp()
	if code := s.run("version", "--json"); code != 0 {
		t.Fatal(code, s.err.String())
	}
	var b command.BuildInfo
	if err := json.Unmarshal([]byte(s.out.String()), &b); err != nil || b != command.CurrentBuild() {
		t.Errorf("%v: %s", err, s.out.String())
	}
	b = command.BuildInfo{Version: "1.2.3", Commit: "0123456789abcdef", Modified: true, Go: "go1", OS: "linux",
		Arch: "arm64"}
	if got, want := b.String(), "unkai 1.2.3, commit 0123456789ab with changes, go1 linux/arm64"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestCompletion(t *testing.T) {
	for shell, want := range map[string]string{"bash": "__start_unkai", "zsh": "#compdef unkai", "fish": "complete -c unkai"} {
		s := newTestApp()
		if code := s.run("completion", shell); code != 0 {
			t.Fatal(code, s.err.String())
		}
		checkContains(t, shell, s.out.String(), want)
	}
	// The scripts call __complete.
	s := newTestApp()
	if code := s.run("__complete", "serve", "--sync", ""); code != 0 {
		t.Fatal(code, s.err.String())
	}
	checkContains(t, "completion of --sync", s.out.String(), "always\ninterval\noff\n")
}
