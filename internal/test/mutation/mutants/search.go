package main

import (
	"context"
	"slices"
	"time"
)

// A search finds the mutants that one test kills.
//
// Most survivors pass any given test, so the search enables all of them in one run, and bisects only after a failure.
// A kill needs two failures with that mutant alone, and a pass without any mutant. One mutant can hide the effect of
// another, so the search may miss a kill.
type search struct {
	sample      *sample
	suite, test string
	run         func(ctx context.Context, test string, mutants []int, limit cost) (outcome, error)
	// baselines holds the results of the test and its subtests without a mutant.
	baselines map[string]outcome
}

var (
	// firstLimit applies to a test whose cost is unknown. A test that exceeds it is measured without mutants.
	firstLimit    = cost{CPU: 20 * time.Second, Idle: 30 * time.Second}
	baselineLimit = cost{CPU: 15 * time.Minute, Idle: 5 * time.Minute}
)

func (s *search) key(test string) string { return s.suite + " " + test }

// limit returns the cost beyond which the test counts as hung.
func (s *search) limit() cost {
	usual, isKnown := s.sample.costOf(s.key(s.test))
	if !isKnown {
		return firstLimit
	}
	return cost{CPU: 2*time.Second + 4*usual.CPU, Idle: 5*time.Second + 4*usual.Idle}
}

// measure records the cost of the test, unless it is known.
func (s *search) measure(ctx context.Context) error {
	if _, isKnown := s.sample.costOf(s.key(s.test)); isKnown {
		return nil
	}
	if _, err := s.passesUnmutated(ctx, s.test); err != nil {
		return err
	}
	return s.sample.save()
}

func (s *search) passesUnmutated(ctx context.Context, test string) (bool, error) {
	if result, ok := s.baselines[test]; ok {
		return result.failure == "", nil
	}
	result, err := s.run(ctx, test, nil, baselineLimit)
	if err != nil {
		return false, err
	}
	if s.baselines == nil {
		s.baselines = map[string]outcome{}
	}
	s.baselines[test] = result
	if test == s.test {
		s.sample.update(func() {
			s.sample.Costs[s.key(test)] = result.cost
			if result.failure != "" {
				s.sample.Unusable[s.key(test)] = result.failure
			}
		})
	}
	return result.failure == "", nil
}

// killAll records each of the mutants that the test kills.
func (s *search) killAll(ctx context.Context, mutants []int) error {
	for {
		mutants = s.sample.survivors(func(number int, _ mutant) bool { return slices.Contains(mutants, number) })
		if len(mutants) == 0 {
			return nil
		}
		limit := s.limit()
		result, err := s.run(ctx, s.test, mutants, limit)
		if err != nil {
			return err
		}
		if result.failure == "" {
			s.recordPass(result)
			return nil
		}
		test, err := s.selectReliableTest(ctx, result)
		if test == "" {
			return err
		}
		if result.exceededLimit && result.cost.isWithin(s.limit()) {
			continue // The measurement has raised the limit
		}
		isKilled, err := s.killOne(ctx, test, result.infected)
		if err != nil {
			return err
		}
		if isKilled {
			continue
		}
		// The failure needs several mutants, or does not repeat.
		if len(result.infected) < 2 {
			return nil
		}
		half := result.infected[:len(result.infected)/2]
		if err := s.killAll(ctx, half); err != nil {
			return err
		}
		mutants = slices.DeleteFunc(mutants, func(number int) bool { return slices.Contains(half, number) })
	}
}

func (s *search) recordPass(result outcome) {
	s.sample.update(func() {
		for _, number := range result.infected {
			s.sample.Mutants[number].Infections++
		}
		if _, isKnown := s.sample.Costs[s.key(s.test)]; !isKnown {
			s.sample.Costs[s.key(s.test)] = result.cost
		}
	})
}

// selectReliableTest returns the failed subtest, or else the whole test, if it passes without a mutant. It returns ""
// if neither does.
func (s *search) selectReliableTest(ctx context.Context, failed outcome) (string, error) {
	for _, test := range []string{failed.subtest, s.test} {
		if test == "" {
			continue
		}
		passes, err := s.passesUnmutated(ctx, test)
		if err != nil {
			return "", err
		}
		if passes {
			return test, nil
		}
	}
	return "", nil
}

// killOne bisects the suspects of a failure, and reports whether one of them fails the test alone.
func (s *search) killOne(ctx context.Context, test string, suspects []int) (bool, error) {
	for failures := 0; len(suspects) > 0; {
		earlier, later := suspects[:len(suspects)/2], suspects[len(suspects)/2:]
		result, err := s.run(ctx, test, later, s.limit())
		if err != nil {
			return false, err
		}
		if result.failure == "" {
			suspects = earlier
			continue
		}
		suspects = result.infected
		if len(later) == 1 {
			failures++
		}
		if failures == 2 && len(suspects) == 1 {
			s.sample.recordKill(suspects[0], s.key(test), result.failure)
			return true, nil
		}
	}
	return false, nil
}
