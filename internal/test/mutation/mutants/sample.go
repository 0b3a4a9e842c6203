package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"unkai/internal/test/mutation/mutantswitch"
)

// A mutant is a site in a sample. Its number is its index there.
type mutant struct {
	ID       string
	Operator operator
	File     string
	Line     int
	// IsGone is true if the source no longer contains the site.
	IsGone bool `json:",omitempty"`
	// Infections counts the passing tests in which the mutant changed a value or skipped a call.
	Infections int    `json:",omitempty"`
	KilledBy   string `json:",omitempty"`
	Failure    string `json:",omitempty"`
}

func (m mutant) isAlive() bool { return m.KilledBy == "" && !m.IsGone }

// A sample holds the mutants of one seed and the progress of their run. The keys of its maps are a suite's name and a
// test's name.
type sample struct {
	dir  string
	seed uint64

	mu         sync.Mutex
	Population int
	Mutants    []mutant
	Finished   map[string]bool
	Unusable   map[string]string // tests that fail without a mutant, with the failure
	Costs      map[string]cost
	// earlier holds the mutants of the other samples in the state directory.
	earlier map[string]bool
}

const sampleFile = "sample.json"

// loadSample returns the saved sample of a seed, or one without mutants.
func loadSample(stateDir string, seed uint64) (*sample, error) {
	s := &sample{
		dir: filepath.Join(stateDir, fmt.Sprint("seed-", seed)), seed: seed,
		Finished: map[string]bool{}, Unusable: map[string]string{}, Costs: map[string]cost{},
		earlier: map[string]bool{},
	}
	err := s.read(filepath.Join(s.dir, sampleFile))
	if !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	paths, err := filepath.Glob(filepath.Join(stateDir, "seed-*", sampleFile))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		var other sample
		if err := other.read(path); err != nil {
			return nil, err
		}
		maps.Copy(s.Costs, other.Costs)
		for _, m := range other.Mutants {
			s.earlier[m.ID] = true
		}
	}
	return s, nil
}

func (s *sample) read(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, s); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func (s *sample) save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	data, err := json.MarshalIndent(s, "", " ")
	if err != nil {
		return err
	}
	path := filepath.Join(s.dir, sampleFile)
	if err := os.WriteFile(path+".tmp", data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// draw selects the sites with the lowest hashes of the seed and their ID. An edit of the source therefore leaves most
// of a seed's sample unchanged. It omits the mutants of earlier samples, whose survivors may have tests by now.
func (s *sample) draw(sites []site, size int) error {
	s.Population = len(sites)
	sites = slices.DeleteFunc(slices.Clone(sites), func(c site) bool { return s.earlier[c.id] })
	if limit := min(len(sites), mutantswitch.Limit); size > limit {
		return fmt.Errorf("-n must be at most %d", limit)
	}
	ranks := map[string][]byte{}
	for _, c := range sites {
		hash := sha256.Sum256(fmt.Append(nil, s.seed, " ", c.id))
		ranks[c.id] = hash[:]
	}
	slices.SortFunc(sites, func(a, b site) int { return bytes.Compare(ranks[a.id], ranks[b.id]) })
	for _, c := range sites[:size] {
		s.Mutants = append(s.Mutants, mutant{ID: c.id, Operator: c.operator, File: c.file, Line: c.line})
	}
	return s.save()
}

// locate finds the mutants in the current source, and returns their sites by number.
func (s *sample) locate(sites []site) map[int]site {
	byID := map[string]site{}
	for _, c := range sites {
		byID[c.id] = c
	}
	located := map[int]site{}
	for number := range s.Mutants {
		m := &s.Mutants[number]
		c, exists := byID[m.ID]
		m.IsGone = !exists
		if exists {
			m.Line, located[number] = c.line, c
		}
	}
	return located
}

// survivors returns the numbers of the mutants that are alive and that match.
func (s *sample) survivors(matches func(number int, m mutant) bool) []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	var numbers []int
	for number, m := range s.Mutants {
		if m.isAlive() && matches(number, m) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

func (s *sample) recordKill(number int, test, failure string) {
	s.update(func() {
		if m := &s.Mutants[number]; m.KilledBy == "" {
			m.KilledBy, m.Failure = test, failure
			log.Printf("%s killed %s", test, m.ID)
		}
	})
}

func (s *sample) costOf(test string) (c cost, isKnown bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, isKnown = s.Costs[test]
	return c, isKnown
}

func (s *sample) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}
