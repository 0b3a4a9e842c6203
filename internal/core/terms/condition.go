package terms

import (
	"fmt"
	"slices"
	"strings"
)

// This file parses and evaluates the conditions of an index query. Different scalars can share a term. A query
// therefore scans the TermRanges of a condition, and checks each value with Matches.

// MaxConditions is the maximum number of conditions in a query.
const MaxConditions = 16

// Condition matches a value if one of the scalars in Field lies in one of the ranges.
type Condition struct {
	Field      string
	path       Path
	ranges     []scalarRange
	isEquality bool // each range holds a single scalar
}

// scalarRange is an interval of scalars. Its ends are inclusive by default.
type scalarRange struct {
	first, last               scalar
	excludeFirst, excludeLast bool
}

// Range is an inclusive range of terms.
type Range struct{ First, Last Term }

// ParseConditions parses conditions that must all hold, such as user=joe, age>=18 and age<65.
// Inequalities on the same field are merged, so a single scalar must satisfy all of them.
func ParseConditions(texts []string) ([]Condition, error) {
	if len(texts) > MaxConditions {
		return nil, fmt.Errorf("too many conditions (%d): the limit is %d", len(texts), MaxConditions)
	}
	var out []Condition
	for _, text := range texts {
		c, err := parseCondition(text)
		if err != nil {
			return nil, err
		}
		isRangeOnField := func(o Condition) bool { return o.Field == c.Field && !o.isEquality && !c.isEquality }
		at := slices.IndexFunc(out, isRangeOnField)
		if at < 0 {
			out = append(out, c)
			continue
		}
		out[at].intersectWith(&c)
	}
	// An inequality whose bounds are all numbers still has two ranges, one of numbers and one of strings. It keeps the
	// first, so that it compares numerically. Any other inequality has only a range of strings.
	for i := range out {
		if c := &out[i]; !c.isEquality {
			c.ranges = c.ranges[:1]
		}
	}
	return out, nil
}

// parseCondition parses one condition. A field may start with a dot, to distinguish it from a
// reserved parameter name.
func parseCondition(text string) (c Condition, err error) {
	at := strings.IndexAny(text, "=<>")
	if at < 0 {
		return c, fmt.Errorf("invalid condition %q: use FIELD=VALUE, or one of >= > <= < instead of =", text)
	}
	c.Field = text[:at]
	if len(c.Field) > 1 {
		c.Field = strings.TrimPrefix(c.Field, ".")
	}
	if c.path, err = ParsePath(c.Field); err != nil {
		return c, err
	}
	op, value := text[at], text[at+1:]
	inclusive := op != '=' && strings.HasPrefix(value, "=")
	if inclusive {
		value = value[1:]
	}
	operands := parseOperand(value)
	if op == '=' {
		c.isEquality = true
		for _, s := range operands {
			c.ranges = append(c.ranges, scalarRange{first: s, last: s})
		}
		return c, nil
	}
	switch {
	case value == "":
		return c, fmt.Errorf("invalid condition %q: missing value after the operator", text)
	case operands[0].kind == kindTrue || operands[0].kind == kindFalse:
		return c, fmt.Errorf("invalid condition %q: true and false can only be compared with =", text)
	}
	for _, s := range operands {
		r := scalarRange{first: scalar{kind: beforeNumbers}, last: scalar{kind: afterNumbers}}
		if s.kind == kindString {
			r = scalarRange{first: scalar{kind: kindString}, last: scalar{kind: afterStrings}}
		}
		if op == '>' {
			r.first, r.excludeFirst = s, !inclusive
		} else {
			r.last, r.excludeLast = s, !inclusive
		}
		c.ranges = append(c.ranges, r)
	}
	return c, nil
}

// parseOperand returns the scalars that a value can mean: its JSON meaning and its literal text. In an equality,
// 42 therefore matches both 42 and "42", while a quoted value matches only the string.
func parseOperand(value string) (out []scalar) {
	b := []byte(value)
	s, isJSON := parseLiteral(b)
	out = append(out, s)
	if isJSON && b[0] != '"' {
		out = append(out, scalar{kind: kindString, text: b})
	}
	return out
}

// intersectWith narrows c to the scalars that also satisfy o. A numeric bound has both a number
// range and a string range. The string range applies if the other bound can only be a string, such
// as a date.
func (c *Condition) intersectWith(o *Condition) {
	n := min(len(c.ranges), len(o.ranges))
	c.ranges, o.ranges = c.ranges[len(c.ranges)-n:], o.ranges[len(o.ranges)-n:]
	for i := range c.ranges {
		c.ranges[i].intersectWith(&o.ranges[i])
	}
}

func (r *scalarRange) intersectWith(o *scalarRange) {
	if c := o.first.compare(&r.first); c >= 0 {
		r.first = o.first
		r.excludeFirst = o.excludeFirst || (c == 0 && r.excludeFirst)
	}
	if c := o.last.compare(&r.last); c <= 0 {
		r.last = o.last
		r.excludeLast = o.excludeLast || (c == 0 && r.excludeLast)
	}
}

func (r *scalarRange) containsScalar(s *scalar) bool {
	from, to := s.compare(&r.first), s.compare(&r.last)
	meetsLowerBound := from > 0 || (from == 0 && !r.excludeFirst)
	meetsUpperBound := to < 0 || (to == 0 && !r.excludeLast)
	return meetsLowerBound && meetsUpperBound
}

// Matches reports whether a raw value's explicit terms or its JSON satisfy the condition.
func (c *Condition) Matches(rawValue []byte) bool {
	explicit, json := SplitRawValue(rawValue)
	if c.path.visitExplicit(explicit, c.matchesScalar) {
		return true
	}
	s := newScanner(json, len(json))
	if !s.findMatches(c.path) {
		return false
	}
	for i := range s.numMatches {
		if value := parseScalar(s.matchAt(i), nil); c.matchesScalar(&value) {
			return true
		}
	}
	return false
}

func (c *Condition) matchesScalar(value *scalar) bool {
	return slices.ContainsFunc(c.ranges, func(r scalarRange) bool { return r.containsScalar(value) })
}

// TermRanges returns the ranges to scan in an index. Every matching value has a term in one of
// them.
// The ranges always include OverflowTerm, which marks the values that were too large to index (terms.go).
func (c *Condition) TermRanges() []Range {
	out := []Range{{OverflowTerm, OverflowTerm}}
	for i := range c.ranges {
		t := Range{c.ranges[i].first.toTerm(), c.ranges[i].last.toTerm()}
		if !c.isEquality { // the hash suffix of a long scalar's term is unordered
			clear(t.First[prefixLen:])
			for i := prefixLen; i < len(t.Last); i++ {
				t.Last[i] = 0xff
			}
		}
		out = append(out, t)
	}
	return out
}
