package main

import (
	"context"
	"io"
	"log"
	"os"
	"slices"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

func TestSearchKillsOnlyMutantsThatFailAlone(t *testing.T) {
	const size = 64
	has := slices.Contains[[]int]
	failIf := func(fails bool) outcome {
		if fails {
			return outcome{failure: "wrong"}
		}
		return outcome{}
	}
	cases := []struct {
		name    string
		run     func(mutants []int, run int, limit cost) outcome
		killed  []int
		maxRuns int
	}{
		{"all survive", func([]int, int, cost) outcome { return outcome{} }, nil, 1},
		{"three fail", func(m []int, _ int, _ cost) outcome {
			return failIf(has(m, 0) || has(m, 17) || has(m, 63))
		}, []int{0, 17, 63}, 30},
		{"two fail only together", func(m []int, _ int, _ cost) outcome {
			return failIf(has(m, 3) && has(m, 60) || has(m, 1))
		}, []int{1}, 30},
		{"the test fails without mutants", func([]int, int, cost) outcome { return failIf(true) }, nil, 2},
		{"a failure does not repeat", func(_ []int, run int, _ cost) outcome { return failIf(run == 1) }, nil, 12},
		{"the test is slow", func(_ []int, _ int, limit cost) outcome {
			usual := cost{CPU: time.Minute}
			if usual.isWithin(limit) {
				return outcome{cost: usual}
			}
			return outcome{failure: "hangs", exceededLimit: true, cost: cost{CPU: limit.CPU + 1}}
		}, nil, 3},
		{"one hangs", func(m []int, _ int, limit cost) outcome {
			if has(m, 9) {
				return outcome{failure: "hangs", exceededLimit: true, cost: cost{Idle: limit.Idle + 1}}
			}
			return outcome{}
		}, []int{9}, 12},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s, err := loadSample(t.TempDir(), 1)
			if err != nil {
				t.Fatal(err)
			}
			s.Mutants = make([]mutant, size)
			runs := 0
			run := func(_ context.Context, _ string, mutants []int, limit cost) (outcome, error) {
				runs++
				result := c.run(mutants, runs, limit)
				result.infected = mutants
				return result, nil
			}
			all := s.survivors(func(int, mutant) bool { return true })
			if err := (&search{sample: s, test: "Test", run: run}).killAll(t.Context(), all); err != nil {
				t.Fatal(err)
			}
			killed := slices.DeleteFunc(all, func(number int) bool { return s.Mutants[number].isAlive() })
			if !slices.Equal(killed, c.killed) || runs > c.maxRuns {
				t.Errorf("killed %v in %d runs, want %v in at most %d", killed, runs, c.killed, c.maxRuns)
			}
		})
	}
}
