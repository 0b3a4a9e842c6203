package redis

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"unkai/internal/core/rediscmd"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

var seedFlag = flag.Uint64("seed", 1, "the first seed of the comparisons with Redis")

func TestRepliesMatchRedis(t *testing.T) {
	testenv.SkipIfShort(t)
	addr := testenv.StartRedis(t)
	for i := range uint64(testenv.BySize(6, 40, 300)) {
		seed := *seedFlag + i
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := newTestServer(t, allowNonAtomic)
			if seed%4 < 2 {
				s.enablePrograms()
			}
			redistest.Comparison{Seed: seed}.Run(t, s.dial(), redistest.Dial(t, addr))
		})
	}
}

// Every command, transaction and script on the keys of one tag has Redis's reply, without --redis-non-atomic.
func TestRepliesOfGroupsMatchRedis(t *testing.T) {
	testenv.SkipIfShort(t)
	addr := testenv.StartRedis(t)
	for i := range uint64(testenv.BySize(4, 30, 200)) {
		seed := *seedFlag + i
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := newTestServer(t).enablePrograms().enableHashTags("")
			if seed/2%2 == 0 {
				s.programs = nil
			}
			comparison := redistest.Comparison{Seed: seed, IsGrouped: true}
			comparison.Run(t, s.dial(), redistest.Dial(t, addr))
		})
	}
}

func TestTemplatesCoverAllKeyedCommands(t *testing.T) {
	newer := []string{"delifeq", "delex", "digest"} // Redis 7.0 lacks them
	for cmd := range rediscmd.All {
		isComparable := cmd.Class == rediscmd.Keyed && !slices.Contains(newer, cmd.Name)
		if isComparable && !redistest.GeneratesCommand(cmd.Name) {
			t.Errorf("no template has the command %s", cmd.Name)
		}
	}
}
