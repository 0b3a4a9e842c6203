// Package script runs test scenarios that are written as text, in the format of etcd/raft's testdata.
// A file holds commands, each with its expected output. Lines that start with # are comments.
//
//	# A slow node gives up its keys.
//	view 1=slow
//
//	coordinator
//	----
//	2
//
// An empty line ends the output. A command without the separator must print nothing.
// Run the test with -update to replace the expected output.
package script

import (
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the expected output of the scripts in testdata")

const separator = "----"

// Command is one line of a script.
type Command struct {
	T     *testing.T
	Name  string
	Words []string // The arguments without an equals sign
	// Options holds the arguments of the form name=value.
	Options map[string]string
}

// Ints parses a comma-separated list of numbers, which may be empty.
func (c Command) Ints(list string) (out []int) {
	for word := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		out = append(out, c.Int(word))
	}
	return out
}

// Int parses a number.
func (c Command) Int(word string) int {
	n, err := strconv.Atoi(word)
	if err != nil {
		c.T.Fatalf("%s: %v", c.Name, err)
	}
	return n
}

// Run runs each file testdata/*.txt as a subtest. start returns the function that executes the commands of one file,
// and returns their output.
func Run(t *testing.T, start func() func(Command) string) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no scripts in testdata: %v", err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) { runFile(t, path, start()) })
	}
}

func runFile(t *testing.T, path string, execute func(Command) string) {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	var updated []string
	for i := 0; i < len(lines); i++ {
		line, number := lines[i], i+1
		updated = append(updated, line)
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
			continue
		}
		var expected []string
		if i+1 < len(lines) && lines[i+1] == separator {
			for i++; i+1 < len(lines) && lines[i+1] != ""; i++ {
				expected = append(expected, lines[i+1])
			}
		}
		got := strings.TrimRight(execute(parse(t, line)), "\n")
		if got != "" {
			updated = append(updated, separator, got)
		}
		if want := strings.Join(expected, "\n"); got != want && !*update {
			t.Errorf("%s:%d: %s\ngot:\n%s\nwant:\n%s", path, number, line, got, want)
		}
	}
	if *update {
		if err := os.WriteFile(path, []byte(strings.Join(updated, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func parse(t *testing.T, line string) Command {
	fields := strings.Fields(line)
	c := Command{T: t, Name: fields[0], Options: map[string]string{}}
	for _, field := range fields[1:] {
		if name, value, ok := strings.Cut(field, "="); ok {
			c.Options[name] = value
		} else {
			c.Words = append(c.Words, field)
		}
	}
	return c
}
