// Table converts the JSON results of a benchmark outside this module to a Markdown table for
// docs/BENCHMARKS.md. It reads the results from standard input.
//
//	table compare   the output of unkai bench compare --json
//	table zones     the file that TestZones writes with -zones-json
package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"unkai/bench/internal/harness"
)

// converters holds the function of each subcommand.
var converters = map[string]func(results []byte, out *harness.Markdown) error{
	"compare": convertComparison,
	"zones":   convertZones,
}

func main() {
	if err := run(os.Args[1:], os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "table:", err)
		os.Exit(1)
	}
}

// run converts the results in the format that args names. It prints nothing if they are incomplete.
func run(args []string, in io.Reader, out io.Writer) error {
	if len(args) != 1 || converters[args[0]] == nil {
		return errors.New("expected one argument: compare or zones")
	}
	convert := converters[args[0]]
	results, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	var table harness.Markdown
	if err := convert(results, &table); err != nil {
		return fmt.Errorf("read the results: %w", err)
	}
	_, err = io.WriteString(out, table.String())
	return err
}
