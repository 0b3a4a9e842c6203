package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	startMarker = "<!-- results "
	endMarker   = "<!-- end of results -->"
)

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)\n```")

// section is a command on the page, and the place of its results.
// The page is docs/BENCHMARKS.md by default. Publish runs the command, and puts its output between the markers.
// The start marker has a name and an estimated run time, as in "<!-- results scaling 4m -->".
type section struct {
	name     string
	estimate time.Duration
	command  string
	from     int // Offset of the results in the page
	to       int
}

func (s section) String() string { return s.name }

// readPage returns the text and the sections of the page at path.
func readPage(path string) (text string, sections []section, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	text = string(data)
	for offset := 0; strings.Contains(text[offset:], startMarker); {
		s, err := parseSection(text, offset)
		if err != nil {
			return "", nil, fmt.Errorf("%s: section %q: %w", path, s, err)
		}
		if findSection(sections, s.name) >= 0 {
			return "", nil, fmt.Errorf("%s: section %q appears twice", path, s)
		}
		sections = append(sections, s)
		offset = s.to
	}
	if len(sections) == 0 {
		return "", nil, fmt.Errorf("%s has no result markers", path)
	}
	return text, sections, nil
}

// parseSection parses the first section after offset.
func parseSection(text string, offset int) (s section, err error) {
	before, rest, _ := strings.Cut(text[offset:], startMarker)
	marker, rest, _ := strings.Cut(rest, "\n")
	name, estimate, _ := strings.Cut(strings.TrimSuffix(marker, " -->"), " ")
	s.name = name
	if s.estimate, err = time.ParseDuration(estimate); err != nil {
		return s, err
	}
	results, _, hasEnd := strings.Cut(rest, endMarker)
	if !hasEnd || strings.Contains(results, startMarker) {
		return s, errors.New("the end marker is missing")
	}
	blocks := shellBlock.FindAllStringSubmatch(before, -1)
	if len(blocks) == 0 {
		return s, errors.New("no sh block precedes the marker")
	}
	s.command = blocks[len(blocks)-1][1]
	s.from = len(text) - len(rest)
	s.to = s.from + len(results)
	return s, nil
}

func findSection(sections []section, name string) int {
	return slices.IndexFunc(sections, func(s section) bool { return s.name == name })
}

// replaceResults rewrites one section. It reads the page again, to keep edits made during the run.
func replaceResults(path, name, results string) error {
	text, sections, err := readPage(path)
	if err != nil {
		return err
	}
	i := findSection(sections, name)
	if i < 0 {
		return fmt.Errorf("%s no longer has the section %q", path, name)
	}
	return writePublicFile(path, []byte(text[:sections[i].from]+"\n"+results+"\n\n"+text[sections[i].to:]))
}

func writePublicFile(path string, data []byte) error {
	return os.WriteFile(path, data, 0o644) //nolint:gosec // The page and its charts are public
}
