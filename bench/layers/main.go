// Layers says which parts of Unkai the processor's time goes to, by CPU profiles of its nodes:
//
//	go run ./layers --us 8.4 PROFILE...
//
// prints the µs of each layer where an operation takes 8.4 in all.
package main

import (
	"bufio"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// layers are looked for in this order at each function of a stack, from the innermost. So what the
// runtime does for one counts as that one's.
var layers = []struct {
	name  string
	holds *regexp.Regexp
}{
	{"syncs and the log", regexp.MustCompile(`pebble/v2/record\.\(\*LogWriter\)`)},
	{"flushes, compactions", regexp.MustCompile(`pebble/v2\.\(\*DB\)\.(runCompaction|compact1|flush1)|internal/compact\.`)},
	{"clients' connections", regexp.MustCompile(`memcache\.\(\*(conn\)\.(readOnce|writeReplies|writeRemainder)|replyQueue\)\.sendQueued)`)},
	{"nodes' connections", regexp.MustCompile(`internal/peer\.`)},
	{"protocol", regexp.MustCompile(`internal/memcache\.`)},
	{"store", regexp.MustCompile(`internal/store|pebble/v2`)},
	{"repair", regexp.MustCompile(`internal/replication/repair\.`)},
	{"operation", regexp.MustCompile(`^unkai`)},
}

const rest = "Go's runtime"

// layer is where the time of a stack belongs, whose innermost function is first.
func layer(stack []string) string {
	for _, l := range layers[:2] { // what runs beside operations is one thing
		if slices.ContainsFunc(stack, l.holds.MatchString) {
			return l.name
		}
	}
	for _, f := range stack {
		if strings.HasPrefix(f, "unkai/internal/socket.") {
			continue // whose connection it is shows further out
		}
		for _, l := range layers[2:] {
			if l.holds.MatchString(f) {
				return l.name
			}
		}
	}
	return rest
}

// read adds up what `go tool pprof -traces` prints.
func read(r io.Reader, spent map[string]time.Duration) error {
	var stack []string
	var took time.Duration
	add := func() {
		if len(stack) > 0 {
			spent[layer(stack)] += took
		}
		stack = stack[:0]
	}
	lines := bufio.NewScanner(r)
	begun := false
	for lines.Scan() {
		line := lines.Text()
		if strings.HasPrefix(line, "-----") {
			add()
			begun = true
			continue
		}
		words := strings.Fields(line)
		if !begun || len(words) == 0 || len(stack) == 0 && strings.HasSuffix(words[0], ":") {
			continue // a label
		}
		if len(stack) == 0 {
			var err error
			if took, err = time.ParseDuration(words[0]); err != nil {
				return fmt.Errorf("a stack without a time: %w", err)
			}
			words = words[1:]
		}
		stack = append(stack, strings.Join(words, " "))
	}
	add()
	return lines.Err()
}

func run(args []string, out io.Writer) error {
	f := flag.NewFlagSet("layers", flag.ContinueOnError)
	us := f.Float64("us", 100, "µs of the processor that an operation takes in all; 100 prints percent")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() == 0 {
		return errors.New("want CPU profiles: `unkai bench compare --profile DIR` makes them, and /debug/pprof/profile of each node gives one")
	}
	spent := map[string]time.Duration{}
	for _, path := range f.Args() {
		traces, err := exec.Command("go", "tool", "pprof", "-traces", path).Output()
		if err == nil {
			err = read(strings.NewReader(string(traces)), spent)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	var all time.Duration
	names := make([]string, 0, len(spent))
	for name, d := range spent {
		all += d
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(spent[b], spent[a]), cmp.Compare(a, b)) })
	for _, name := range names {
		if _, err := fmt.Fprintf(out, "%-21s %6.2f\n", name, *us*float64(spent[name])/float64(all)); err != nil {
			return err
		}
	}
	return nil
}

func main() {
	err := run(os.Args[1:], os.Stdout)
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "layers:", err)
		os.Exit(1)
	}
}
