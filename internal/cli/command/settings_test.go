package command

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"unkai/internal/base/textfile"
)

// testFlags has one flag of each kind.
type testFlags struct {
	flags    *pflag.FlagSet
	name     string
	maxValue ByteSize
	count    int
	wait     time.Duration
	mode     string
	join     []string
}

func newTestFlags() *testFlags {
	s := &testFlags{flags: pflag.NewFlagSet("test", pflag.ContinueOnError), name: "default", maxValue: 1 << 20, count: 7, mode: "a"}
	f := s.flags
	f.String(ConfigFlag, "", "")
	f.StringVar(&s.name, "name", s.name, "")
	f.Var(&s.maxValue, "max-value", "")
	f.IntVar(&s.count, "count", s.count, "")
	f.DurationVar(&s.wait, "idle-timeout", time.Minute, "")
	f.Var(enumFlag{&s.mode, []string{"a", "b"}}, "mode", "")
	f.StringSliceVar(&s.join, "join", nil, "")
	return s
}

func TestPrecedence(t *testing.T) {
	file := writeTempFile(t, "name = 'file'\nmax-value = '3MiB'\ncount = 3\nidle-timeout = '3s'\nmode = 'b'\njoin = ['x:1', 'y:2']\n")
	env := map[string]string{
		"UNKAI_NAME": "env", "UNKAI_MAX_VALUE": "2m", "UNKAI_COUNT": "2", "UNKAI_IDLE_TIMEOUT": "2s", "UNKAI_MODE": "", "UNKAI_JOIN": "e:1,f:2",
	}
	for _, test := range []struct {
		name string
		args []string
		env  map[string]string
		want testFlags
		from string // Source of the setting "name"
	}{
		{"default", nil, nil, testFlags{name: "default", maxValue: 1 << 20, count: 7, wait: time.Minute, mode: "a"}, ""},
		{
			"file", []string{"--config", file}, nil,
			testFlags{name: "file", maxValue: 3 << 20, count: 3, wait: 3 * time.Second, mode: "b", join: []string{"x:1", "y:2"}}, file + ":1",
		},
		{
			"environment", nil, env,
			testFlags{name: "env", maxValue: 2 << 20, count: 2, wait: 2 * time.Second, mode: "a", join: []string{"e:1", "f:2"}}, "UNKAI_NAME",
		},
		{
			// An empty variable is ignored.
			"environment before file", []string{"--config", file}, env,
			testFlags{name: "env", maxValue: 2 << 20, count: 2, wait: 2 * time.Second, mode: "b", join: []string{"e:1", "f:2"}}, "UNKAI_NAME",
		},
		{
			"flag before all", []string{"--config", file, "--name", "flag", "--join", "z:1", "--max-value=1k"}, env,
			testFlags{name: "flag", maxValue: 1 << 10, count: 2, wait: 2 * time.Second, mode: "b", join: []string{"z:1"}}, "--name",
		},
		{
			"a flag with the default's value", []string{"--config", file, "--name", "default"}, env,
			testFlags{name: "default", maxValue: 2 << 20, count: 2, wait: 2 * time.Second, mode: "b", join: []string{"e:1", "f:2"}}, "--name",
		},
		{
			"file named by the environment", nil, map[string]string{"UNKAI_CONFIG": file},
			testFlags{name: "file", maxValue: 3 << 20, count: 3, wait: 3 * time.Second, mode: "b", join: []string{"x:1", "y:2"}}, file + ":1",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestFlags()
			if err := s.flags.Parse(test.args); err != nil {
				t.Fatal(err)
			}
			from, err := LoadSettings(s.flags, fakeEnv(test.env))
			if err != nil {
				t.Fatal(err)
			}
			w := test.want
			if s.name != w.name || s.maxValue != w.maxValue || s.count != w.count || s.wait != w.wait || s.mode != w.mode || !slices.Equal(s.join, w.join) {
				s.flags, w.flags = nil, nil
				t.Errorf("got %+v, want %+v", *s, w)
			}
			if from["name"] != test.from {
				t.Errorf("got source %q, want %q", from["name"], test.from)
			}
		})
	}
}

// Spaces around the elements of a list are ignored.
func TestListsWithSpaces(t *testing.T) {
	file := writeTempFile(t, "join = 'a:1, b:2'")
	for _, test := range []struct {
		args []string
		env  map[string]string
	}{
		{args: []string{"--join", "a:1, b:2"}}, {args: []string{"--config", file}}, {env: map[string]string{"UNKAI_JOIN": " a:1 ,b:2,"}},
	} {
		s := newTestFlags()
		if err := s.flags.Parse(test.args); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadSettings(s.flags, fakeEnv(test.env)); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(s.join, []string{"a:1", "b:2"}) {
			t.Errorf("%v: %q", test, s.join)
		}
	}
}

// An error names the file and line, or the variable, that caused it.
func TestBadSettings(t *testing.T) {
	for _, test := range []struct {
		name, file string
		env        map[string]string
		want       []string
	}{
		{"unknown key", "name = 'x'\n\nmax-vale = 3\n", nil, []string{`unkai.toml:3: unknown setting "max-vale"; did you mean "max-value"?`}},
		{"unknown key, nothing like it", "q = 3\n", nil, []string{`unkai.toml:1: unknown setting "q"` + "\n"}},
		{"several", "cuont = 3\nnamee = 4\n", nil, []string{`unkai.toml:1: unknown setting "cuont"; did you mean "count"?`, `unkai.toml:2: unknown setting "namee"; did you mean "name"?`}},
		{"a table", "[server]\nname = 'x'\n", nil, []string{`unkai.toml:1: unknown setting "server"`}},
		{"a table under a known name", "[name]\nx = 1\n", nil, []string{`unkai.toml:1: name: must be a string`}},
		{"dotted", "name.x = 'y'\n", nil, []string{`unkai.toml:1: unknown setting "name.x"; did you mean "name"?`}},
		{"the file cannot name a file", "config = 'x'\n", nil, []string{`unknown setting "config"`}},
		{"bad value", "name = 'x'\ncount = 'many'\n", nil, []string{`unkai.toml:2: count: "many": `}},
		{"bad choice", "mode = 'c'\n", nil, []string{`unkai.toml:1: mode: "c": must be a or b`}},
		{"bad kind", "name = 1979-05-27\n", nil, []string{`unkai.toml:1: name: must be a string`}},
		{"bad list", "join = [1, 2]\n", nil, []string{`unkai.toml:1: join: 1 is not a string`}},
		{"no quotes", "count = 3\nname = 10.0.0.1:11211 # here\n", nil, []string{`unkai.toml:2: a string must be in straight quotes: name = "10.0.0.1:11211"` + "\n"}},
		{"a word processor's quotes", "name = “a b”\r\n", nil, []string{`unkai.toml:1: a string must be in straight quotes: name = "a b"` + "\n"}},
		{"non-breaking space", "name\u00a0= 'x'\n", nil, []string{`unkai.toml:1: the line contains a non-breaking space`, "U+00A0"}},
		{"bad syntax", "name = 'x'\ncount = = 3\n", nil, []string{`unkai.toml:2:`}},
		{"twice", "name = 'x'\nname = 'y'\n", nil, []string{`unkai.toml`}},
		{"environment", "", map[string]string{"UNKAI_MAX_VALUE": "huge", "UNKAI_COUNT": "x"}, []string{`UNKAI_MAX_VALUE: max-value: "huge": must be a size`, `UNKAI_COUNT: count: "x": `}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newTestFlags()
			if err := s.flags.Parse([]string{"--config", writeTempFile(t, test.file)}); err != nil {
				t.Fatal(err)
			}
			_, err := LoadSettings(s.flags, fakeEnv(test.env))
			if err == nil {
				t.Fatal("no error")
			}
			for _, want := range test.want {
				if !strings.Contains(err.Error()+"\n", want) {
					t.Errorf("%q does not contain %q", err, want)
				}
			}
		})
	}
}

func TestNoSuchFile(t *testing.T) {
	s := newTestFlags()
	missing := filepath.Join(t.TempDir(), "missing.toml")
	if err := s.flags.Parse([]string{"--config", missing}); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadSettings(s.flags, fakeEnv(nil)); err == nil || !strings.Contains(err.Error(), missing) {
		t.Errorf("%v", err)
	}
}

func TestClosestName(t *testing.T) {
	names := []string{"data", "listen", "max-value", "max-connections", "n", "r", "w", "log-level", "log-format"}
	for typed, want := range map[string]string{
		"lisen": "listen", "max-conns": "max-connections", "max_value": "max-value", "loglevel": "log-level", "dat": "data", "quux": "", "": "",
	} {
		if got := ClosestName(typed, names); got != want {
			t.Errorf("%q: %q, want %q", typed, got, want)
		}
	}
}

// The file may use any Unicode encoding. Other encodings get a clear error.
func TestConfigFileEncodings(t *testing.T) {
	read := func(b []byte) (*testFlags, error) {
		s := newTestFlags()
		if err := s.flags.Parse([]string{"--config", writeTempFile(t, string(b))}); err != nil {
			t.Fatal(err)
		}
		_, err := LoadSettings(s.flags, fakeEnv(nil))
		return s, err
	}
	for i, file := range textfile.AllEncodings([]byte("# größer\r\nname = 'fröhlich'\r\n")) {
		if s, err := read(file); err != nil || s.name != "fröhlich" {
			t.Errorf("%d: %q, %v", i, s.name, err)
		}
	}
	if _, err := read([]byte("# gr\xf6\xdfer\nname = 'a'\n")); err == nil || !strings.Contains(err.Error(), "save the file as UTF-8") {
		t.Errorf("%v", err)
	}
}

func TestNamedValuesIgnoreCase(t *testing.T) {
	s := newTestFlags()
	if err := s.flags.Set("mode", "B"); err != nil || s.mode != "b" {
		t.Errorf("got %q, %v", s.mode, err)
	}
}

// The container image sets such variables. They must not override a configuration file.
func TestDefaultVariableHasLowestPrecedence(t *testing.T) {
	file := writeTempFile(t, "listen = 'file'\n")
	for want, env := range map[string]map[string]string{
		"image":    {},
		"file":     {"UNKAI_CONFIG": file},
		"variable": {"UNKAI_LISTEN": "variable"},
		"built-in": {"UNKAI_LISTEN": ""},
	} {
		env["UNKAI_DEFAULT_LISTEN"] = "image"
		flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
		flags.String(ConfigFlag, "", "")
		listen := flags.String("listen", "built-in", "")
		_, err := LoadSettings(flags, func(name string) (string, bool) {
			value, ok := env[name]
			return value, ok
		})
		if *listen != want || err != nil {
			t.Errorf("got %q, %v, want %q", *listen, err, want)
		}
	}
}

func TestRepeatedFlagKeepsSpaces(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	keys := flags.StringArray("key", []string{" ", "a "}, "")
	if err := trimLists(flags); err != nil || !slices.Equal(*keys, []string{" ", "a "}) {
		t.Errorf("got the keys %q and the error %v", *keys, err)
	}
}

func fakeEnv(vars map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		v, ok := vars[name]
		return v, ok
	}
}

func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "unkai.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
