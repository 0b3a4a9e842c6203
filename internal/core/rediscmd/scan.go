package rediscmd

import (
	"errors"
	"slices"
	"strconv"

	"unkai/internal/core/resp"
)

// Scan holds the arguments of SCAN, or of a scan of one key.
type Scan struct {
	Cursor  uint64
	Pattern Pattern
	Count   int64  // 0 if not given
	Type    string // Empty if not given
	// OnlyNames is set by HSCAN's NOVALUES and ZSCAN's NOSCORES.
	OnlyNames bool
}

// ParseScan parses the cursor of SCAN and the options after it.
func ParseScan(args [][]byte) (scan Scan, failure resp.Value) { return parseScan(args, "") }

// parseScan is ParseScan for a command that may have an option for Scan.OnlyNames.
func parseScan(args [][]byte, onlyNames string) (scan Scan, failure resp.Value) {
	cursor, err := strconv.ParseUint(string(args[0]), 10, 64)
	if err != nil {
		return scan, resp.Error("ERR invalid cursor")
	}
	scan = Scan{Cursor: cursor, Pattern: Pattern("*")}
	for rest := args[1:]; len(rest) > 0; {
		if onlyNames != "" && Keyword(rest[0]) == onlyNames {
			scan.OnlyNames = true
			rest = rest[1:]
			continue
		}
		if len(rest) < 2 {
			return scan, SyntaxError
		}
		pair := rest[:2]
		rest = rest[2:]
		switch Keyword(pair[0]) {
		case "match":
			scan.Pattern = pair[1]
		case "type":
			scan.Type = Keyword(pair[1])
		case "count":
			var ok bool
			scan.Count, ok = ParseInt(pair[1])
			if !ok {
				return scan, NotInteger
			}
			if scan.Count < 1 {
				return scan, SyntaxError
			}
		default:
			return scan, SyntaxError
		}
	}
	return scan, scan.Pattern.Check()
}

// scanElements returns all matching entries at once, as Redis does for a small key. An entry has width
// elements, of which the first is its name. onlyNames is the option that omits the others, or "".
func scanElements(elems []resp.Value, width int, onlyNames string, args [][]byte) resp.Value {
	scan, failure := parseScan(args[2:], onlyNames)
	switch {
	case failure.IsError():
		return failure
	case scan.Type != "":
		return SyntaxError
	}
	matches := elems[:0] // They have their memory already
	var matcher Matcher
	for entry := range slices.Chunk(elems, width) {
		if scan.OnlyNames {
			entry = entry[:1]
		}
		if matcher.Matches(scan.Pattern, entry[0].Bytes) {
			for _, elem := range entry {
				matches = append(matches, resp.Bulk(elem.Bytes)) // A scan returns scores as strings, even in RESP3
			}
		}
	}
	if err := matcher.Err(); err != nil {
		return Unsupported("not applied: " + err.Error())
	}
	return resp.Array(resp.String("0"), resp.Array(matches...))
}

// Pattern is a glob with *, ?, [a-z], [^a-z] and backslash escapes.
type Pattern []byte

// maxPatternLen is in bytes. It bounds the cost of a match, which grows with the length of the pattern.
const maxPatternLen = 512

// Check returns an error if the pattern is too long.
func (p Pattern) Check() (failure resp.Value) {
	if len(p) > maxPatternLen {
		return Unsupported("the pattern is longer than " + strconv.Itoa(maxPatternLen) + " bytes")
	}
	return resp.Null
}

// Prefix returns the bytes with which every match starts.
func (p Pattern) Prefix() (prefix []byte) {
	for i := 0; i < len(p) && p[i] != '*' && p[i] != '?' && p[i] != '['; i++ {
		if p[i] == '\\' && i+1 < len(p) {
			i++
		}
		prefix = append(prefix, p[i])
	}
	return prefix
}

// Literal returns the only text that p matches, or false if p has a wildcard.
func (p Pattern) Literal() ([]byte, bool) {
	prefix := p.Prefix()
	fixed, hasStar, _ := p.countElements()
	return prefix, !hasStar && fixed == len(prefix)
}

// EndsWithStar reports whether p matches every continuation of a text that it matches.
func (p Pattern) EndsWithStar() bool {
	_, _, endsWithStar := p.countElements()
	return endsWithStar
}

// MayMatchLonger returns false if p matches no text that begins with start and has more than n bytes.
// n must be at least len(start).
func (p Pattern) MayMatchLonger(start []byte, n int) bool {
	if fixed, hasStar, _ := p.countElements(); !hasStar && fixed <= n {
		return false
	}
	for _, c := range start {
		if p[0] == '*' {
			break
		}
		rest, ok := p.matchByte(c)
		if !ok {
			return false
		}
		p = rest
	}
	return true
}

// countElements returns the number of elements that match one byte each, and describes the stars.
func (p Pattern) countElements() (fixed int, hasStar, endsWithStar bool) {
	for len(p) > 0 {
		endsWithStar = p[0] == '*'
		if endsWithStar {
			hasStar = true
			p = p[1:]
			continue
		}
		fixed++
		p, _ = p.matchByte(0)
	}
	return fixed, hasStar, endsWithStar
}

// A match can take as many steps as the product of the two lengths. A request may take freeMatchSteps,
// and matchStepsPerByte for each byte of the texts. A step examines one byte of the pattern.
// A request that needs more steps fails with ErrTooManySteps.
const (
	freeMatchSteps    = 1 << 20
	matchStepsPerByte = 32
)

// ErrTooManySteps is the error of a Matcher.
var ErrTooManySteps = errors.New("the pattern takes too many steps to match; simplify it")

// Matcher limits the steps of the matches of one request. The zero value is ready to use.
type Matcher struct {
	steps int64 // Beyond those allowed for the texts
}

// Err returns an error if the limit was exceeded. The results of Matches are then invalid.
func (m *Matcher) Err() error {
	if m.steps > freeMatchSteps {
		return ErrTooManySteps
	}
	return nil
}

// Matches reports whether p matches all of text.
func (m *Matcher) Matches(p Pattern, text []byte) bool {
	if m.Err() != nil {
		return false
	}
	m.steps -= matchStepsPerByte * int64(len(text))
	// After a mismatch, only the latest star needs to consume another byte.
	var afterStar Pattern
	var atStar []byte
	for len(p) > 0 || len(text) > 0 {
		m.steps++
		if m.Err() != nil {
			return false
		}
		if len(p) > 0 && p[0] == '*' {
			p = p[1:]
			afterStar, atStar = p, text
			continue
		}
		if len(p) > 0 && len(text) > 0 {
			rest, ok := p.matchByte(text[0])
			m.steps += int64(len(p) - len(rest) - 1)
			if ok {
				p, text = rest, text[1:]
				continue
			}
		}
		if len(atStar) == 0 {
			return false
		}
		atStar = atStar[1:]
		p, text = afterStar, atStar
	}
	return true
}

// matchByte matches c against the pattern's first element.
func (p Pattern) matchByte(c byte) (rest Pattern, ok bool) {
	switch {
	case p[0] == '\\' && len(p) > 1:
		return p[2:], p[1] == c
	case p[0] != '[':
		return p[1:], p[0] == '?' || p[0] == c
	}
	p = p[1:]
	negated := len(p) > 0 && p[0] == '^'
	if negated {
		p = p[1:]
	}
	for len(p) > 0 && p[0] != ']' {
		low, high, n := p[0], p[0], 1
		switch {
		case p[0] == '\\' && len(p) > 1:
			low, high, n = p[1], p[1], 2
		case len(p) > 2 && p[1] == '-':
			low, high, n = min(p[0], p[2]), max(p[0], p[2]), 3
		}
		p = p[n:]
		if low <= c && c <= high {
			ok = true
		}
	}
	return p[min(len(p), 1):], ok != negated
}
