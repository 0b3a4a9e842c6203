// Layers breaks down CPU profiles of Unkai nodes by layer. For example,
//
//	go run ./layers --us 8.4 PROFILE...
//
// prints the microseconds spent in each layer, given a total of 8.4 per operation. With --serial, it
// prints the time in the goroutines that cannot use more than one core.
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

type category struct {
	name    string
	pattern *regexp.Regexp
}

// layers are matched in this order against each frame of a stack, innermost frame first. Time in
// the Go runtime is therefore attributed to the calling layer.
var layers = []category{
	{"syncs and the log", regexp.MustCompile(`pebble/v2/record\.\(\*LogWriter\)`)},
	{"flushes, compactions", regexp.MustCompile(`pebble/v2\.\(\*DB\)\.(runCompaction|compact1|flush1)|internal/compact\.`)},
	{"clients' connections", regexp.MustCompile(`frontend\.\(\*(Conn\)\.(readOnce|writeReplies|writeRemainder)|replyQueue\)\.sendQueued)`)},
	{"nodes' connections", regexp.MustCompile(`internal/peer\.`)},
	{"protocol", regexp.MustCompile(`internal/server/(memcache|redis|frontend)\b`)},
	{"store", regexp.MustCompile(`internal/store|pebble/v2`)},
	{"repair", regexp.MustCompile(`internal/replication/repair\.`)},
	{"operation", regexp.MustCompile(`^unkai`)},
}

const runtimeLayer = "Go's runtime"

// classifyStack returns the layer of a stack that lists its innermost frame first.
func classifyStack(stack []string) string {
	for _, l := range layers[:2] { // Background work matches anywhere in the stack
		if slices.ContainsFunc(stack, l.pattern.MatchString) {
			return l.name
		}
	}
	for _, f := range stack {
		if strings.HasPrefix(f, "unkai/internal/base/socket.") {
			continue // An outer frame identifies the kind of connection
		}
		for _, l := range layers[2:] {
			if l.pattern.MatchString(f) {
				return l.name
			}
		}
	}
	return runtimeLayer
}

// serialParts are the goroutines of which a node has one, or one for each peer connection.
var serialParts = []category{
	{"committer", regexp.MustCompile(`committer\)\.commitLoop`)},
	{"WAL writer", regexp.MustCompile(`LogWriter\)\.flushLoop`)},
	{"memtable flush", regexp.MustCompile(`DB\)\.flush1`)},
	{"all request readers", regexp.MustCompile(`inbound\)\.readRequests`)},
	{"all response readers", regexp.MustCompile(`outbound\)\.readResponses`)},
	{"all peer writers", regexp.MustCompile(`framedConn\)\.writeLoop`)},
}

// findSerialPart returns the serial part that a stack belongs to.
func findSerialPart(stack []string) string {
	for _, part := range serialParts {
		if slices.ContainsFunc(stack, part.pattern.MatchString) {
			return part.name
		}
	}
	return "other goroutines"
}

// sumTraces parses the output of `go tool pprof -traces` and adds each stack's time to its layer in
// spent.
func sumTraces(r io.Reader, classify func(stack []string) string, spent map[string]time.Duration) error {
	var stack []string
	var stackTime time.Duration
	flushStack := func() {
		if len(stack) > 0 {
			spent[classify(stack)] += stackTime
		}
		stack = stack[:0]
	}
	lines := bufio.NewScanner(r)
	pastHeader := false
	for lines.Scan() {
		line := lines.Text()
		if strings.HasPrefix(line, "-----") {
			flushStack()
			pastHeader = true
			continue
		}
		words := strings.Fields(line)
		if !pastHeader || len(words) == 0 || (len(stack) == 0 && strings.HasSuffix(words[0], ":")) {
			continue // a label
		}
		if len(stack) == 0 {
			var err error
			if stackTime, err = time.ParseDuration(words[0]); err != nil {
				return fmt.Errorf("a stack without a time: %w", err)
			}
			words = words[1:]
		}
		stack = append(stack, strings.Join(words, " "))
	}
	flushStack()
	return lines.Err()
}

// run reads the CPU profiles named in args and prints each layer's share of the time, largest
// first.
func run(args []string, out io.Writer) error {
	f := flag.NewFlagSet("layers", flag.ContinueOnError)
	us := f.Float64("us", 100, "total CPU time per operation in µs; 100 prints percentages")
	serial := f.Bool("serial", false, "break the time down by goroutine instead of by layer")
	if err := f.Parse(args); err != nil {
		return err
	}
	if f.NArg() == 0 {
		return errors.New("expected CPU profiles: create them with `unkai bench compare --profile DIR`, or fetch /debug/pprof/profile from a node")
	}
	classify := classifyStack
	if *serial {
		classify = findSerialPart
	}
	spent := map[string]time.Duration{}
	for _, path := range f.Args() {
		traces, err := exec.Command("go", "tool", "pprof", "-traces", path).Output()
		if err == nil {
			err = sumTraces(strings.NewReader(string(traces)), classify, spent)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	var total time.Duration
	names := make([]string, 0, len(spent))
	for name, d := range spent {
		total += d
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(spent[b], spent[a]), cmp.Compare(a, b)) })
	for _, name := range names {
		if _, err := fmt.Fprintf(out, "%-21s %6.2f\n", name, *us*float64(spent[name])/float64(total)); err != nil {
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
