package main

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func parseFlags(args ...string) (*benchmark, error) {
	b := new(benchmark)
	return b, b.ParseFlags(flag.NewFlagSet("", flag.ContinueOnError), args)
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{
		"--only (", "--only absent", "--rounds 0", "--duration 0", "--beside etcd", "--profile p", "--nodes 0",
	} {
		if _, err := parseFlags(strings.Fields(args)...); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}

func TestOnlyNeededServersStart(t *testing.T) {
	b, err := parseFlags("--only", "redis HGET,", "--beside", "peers")
	if err != nil {
		t.Fatal(err)
	}
	if got := b.configsFor(b.groups[0]); len(got) != 2 || got[1].Name != valkey || got[1].Nodes != 3 {
		t.Errorf("got the servers %v", got)
	}
}

func TestGatewayOmitsRowsThatBypassIt(t *testing.T) {
	if _, err := parseFlags("--gateway", "--only", "^(go|command) "); err == nil {
		t.Error("--gateway selected rows that connect to the nodes")
	}
}

func TestNamesAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range slices.Concat(listGroups()...) {
		if seen[f.name] {
			t.Errorf("two rows are named %q", f.name)
		}
		seen[f.name] = true
	}
}

func TestWorstRatioComesFirst(t *testing.T) {
	newRow := func(name string, rates map[string]int) row {
		r := row{Name: name, Peer: valkey, Results: harness.Results{}}
		for server, rate := range rates {
			r.Results[server] = []system.Result{{Succeeded: rate, Elapsed: time.Second}}
		}
		return r
	}
	rows := []row{
		newRow("alone", map[string]int{newBuild: 1}),
		newRow("behind the peer", map[string]int{newBuild: 5, oldBuild: 1, valkey: 10}),
		newRow("behind the old build", map[string]int{newBuild: 5, oldBuild: 20}),
	}
	slices.SortFunc(rows, compareRows)
	if rows[0].Name != "behind the old build" || rows[2].Name != "alone" {
		t.Errorf("got the order %q, %q, %q", rows[0].Name, rows[1].Name, rows[2].Name)
	}
}
