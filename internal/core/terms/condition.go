package terms

import (
	"fmt"
	"slices"
	"strings"
)

// MaxConditions is how many a question has at most.
const MaxConditions = 16

// Condition is what is asked of a field: that one of its scalars is in one of some ranges.
type Condition struct {
	Field  string
	path   Path
	ranges []scalars
	equal  bool // these have one each
}

// scalars are those from the first to the last, both included unless it is said.
type scalars struct {
	first, last               scalar
	withoutFirst, withoutLast bool
}

// Range are terms from the first to the last, both included.
type Range struct{ First, Last Term }

// ParseConditions reads conditions that have to hold together, such as user=joe, age>=18 and age<65. One
// scalar has to be in all ranges that are asked of a field.
func ParseConditions(texts []string) ([]Condition, error) {
	if len(texts) > MaxConditions {
		return nil, fmt.Errorf("too many conditions (%d): the limit is %d", len(texts), MaxConditions)
	}
	var out []Condition
	for _, text := range texts {
		c, err := parse(text)
		if err != nil {
			return nil, err
		}
		at := slices.IndexFunc(out, func(o Condition) bool { return o.Field == c.Field && !o.equal && !c.equal })
		if at < 0 {
			out = append(out, c)
			continue
		}
		out[at].narrow(&c)
	}
	for i := range out {
		if c := &out[i]; !c.equal { // numbers, if there is nothing but numbers
			c.ranges = c.ranges[:1]
		}
	}
	return out, nil
}

// parse reads one. A field may begin with a dot, which tells it from words that mean something
// else where it stands.
func parse(text string) (c Condition, err error) {
	at := strings.IndexAny(text, "=<>")
	if at < 0 {
		return c, fmt.Errorf("invalid condition %q: use FIELD=VALUE, or one of >= > <= < instead of =", text)
	}
	if c.Field = text[:at]; len(c.Field) > 1 {
		c.Field = strings.TrimPrefix(c.Field, ".")
	}
	if c.path, err = ParsePath(c.Field); err != nil {
		return c, err
	}
	sign, value := text[at], text[at+1:]
	included := sign != '=' && strings.HasPrefix(value, "=")
	if included {
		value = value[1:]
	}
	is := operand(value)
	if sign == '=' {
		c.equal = true
		for _, s := range is {
			c.ranges = append(c.ranges, scalars{first: s, last: s})
		}
		return c, nil
	}
	switch {
	case value == "":
		return c, fmt.Errorf("invalid condition %q: missing value after the operator", text)
	case is[0].kind == isTrue || is[0].kind == isFalse:
		return c, fmt.Errorf("invalid condition %q: true and false can only be compared with =", text)
	}
	for _, s := range is {
		r := scalars{first: scalar{kind: beforeNumbers}, last: scalar{kind: afterNumbers}}
		if s.kind == isText {
			r = scalars{first: scalar{kind: isText}, last: scalar{kind: afterTexts}}
		}
		if sign == '>' {
			r.first, r.withoutFirst = s, !included
		} else {
			r.last, r.withoutLast = s, !included
		}
		c.ranges = append(c.ranges, r)
	}
	return c, nil
}

// operand is what a value stands for: what it is in JSON, and the text that it is. So 42 finds
// both 42 and "42", and in quotes only the text.
func operand(value string) (out []scalar) {
	b := []byte(value)
	s, isJSON := written(b)
	if out = append(out, s); isJSON && b[0] != '"' {
		out = append(out, scalar{kind: isText, text: b})
	}
	return out
}

// narrow leaves what fulfils another condition too. That of a number has a range of numbers and one
// of texts: the latter counts if the other end can only be a text, like that of a date.
func (c *Condition) narrow(o *Condition) {
	n := min(len(c.ranges), len(o.ranges))
	c.ranges, o.ranges = c.ranges[len(c.ranges)-n:], o.ranges[len(o.ranges)-n:]
	for i := range c.ranges {
		c.ranges[i].narrow(&o.ranges[i])
	}
}

func (r *scalars) narrow(o *scalars) {
	if c := o.first.compare(&r.first); c >= 0 {
		r.first, r.withoutFirst = o.first, o.withoutFirst || c == 0 && r.withoutFirst
	}
	if c := o.last.compare(&r.last); c <= 0 {
		r.last, r.withoutLast = o.last, o.withoutLast || c == 0 && r.withoutLast
	}
}

func (r *scalars) has(s *scalar) bool {
	from, to := s.compare(&r.first), s.compare(&r.last)
	return (from > 0 || from == 0 && !r.withoutFirst) && (to < 0 || to == 0 && !r.withoutLast)
}

// Matches reports whether a value fulfils the condition, by what it holds or the terms given with it.
func (c *Condition) Matches(kept []byte) bool {
	given, json := SplitRawValue(kept)
	if c.path.given(given, c.has) {
		return true
	}
	s := scan(json, len(json))
	if !s.find(c.path) {
		return false
	}
	for i := range s.n {
		if one := read(s.found(i), nil); c.has(&one) {
			return true
		}
	}
	return false
}

func (c *Condition) has(one *scalar) bool {
	return slices.ContainsFunc(c.ranges, func(r scalars) bool { return r.has(one) })
}

// TermRanges are those that a value may have which fulfils the condition: one of them at least.
func (c *Condition) TermRanges() []Range {
	out := []Range{{OverflowTerm, OverflowTerm}}
	for i := range c.ranges {
		t := Range{c.ranges[i].first.term(), c.ranges[i].last.term()}
		if !c.equal { // the hashes of long ones have no order
			clear(t.First[prefixLen:])
			for i := prefixLen; i < len(t.Last); i++ {
				t.Last[i] = 0xff
			}
		}
		out = append(out, t)
	}
	return out
}
