package script

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// value is a Lua value: nil, boolean, number, text, *table, *function, *coroutine or jsonNull.
type value interface{ typeName() string }

type (
	boolean bool
	number  float64
	text    string
)

// function is a Lua closure or a library function.
type function struct {
	name    string // For errors about arguments
	nesting int    // Depth of the body's syntax, which determines the Go stack that a call is charged for
	body    functionBody
}

// functionBody pushes the results of a call on the machine's stack.
type functionBody func(m *machine, args arguments)

func (boolean) typeName() string   { return "boolean" }
func (number) typeName() string    { return "number" }
func (text) typeName() string      { return "string" }
func (*table) typeName() string    { return "table" }
func (*function) typeName() string { return "function" }

func typeOf(v value) string {
	if v == nil {
		return "nil"
	}
	return v.typeName()
}

func isTrue(v value) bool { return v != nil && v != boolean(false) }

// toNumber converts a number or a numeric string. Like the other conversions, it charges its work to the run's limits.
func (m *machine) toNumber(v value) (number, bool) {
	if s, ok := v.(text); ok {
		m.chargeInstructions(len(s))
		n, ok := parseNumber(string(s))
		m.chargeMagnitude(n)
		if ok && (n == 0 || !n.isFinite()) && strings.ContainsAny(string(s), "eE") {
			m.chargeMagnitude(math.MaxFloat64) // The exponent may have been out of range.
		}
		return n, ok
	}
	n, ok := v.(number)
	return n, ok
}

// toText converts a string or a number.
func (m *machine) toText(v value) (text, bool) {
	if n, ok := v.(number); ok {
		m.chargeInstructions(slowInstructions)
		return text(n.format(14)), true // Lua's format is %.14g
	}
	s, ok := v.(text)
	return s, ok
}

// chargeMagnitude charges for an exact decimal conversion, which is slow for extreme exponents. The
// charge is a few instructions for an integer, and about 2,000 at the limits of a float64.
func (m *machine) chargeMagnitude(n number) {
	_, exponent := math.Frexp(float64(n))
	m.chargeInstructions(exponent * exponent / 512)
}

func (m *machine) copyToText(b []byte) text {
	m.chargeMemory(len(b))
	return text(b)
}

func (m *machine) copyToBytes(s text) []byte {
	m.chargeMemory(len(s))
	return []byte(s)
}

const whitespace = " \t\n\v\f\r"

// parseNumber accepts the syntax of C's strtod. Unlike strtod, strconv.ParseFloat rejects a sign before
// "nan", can accept underscores, and requires an exponent in a hexadecimal number.
func parseNumber(s string) (number, bool) {
	s = strings.Trim(string(text(s).beforeNUL()), whitespace)
	if unsigned, isNegative := cutSign(s); strings.EqualFold(unsigned, "nan") {
		return newNaN(isNegative), true
	}
	if strings.Contains(s, "_") {
		return 0, false
	}
	if strings.ContainsAny(s, "xX") && !strings.ContainsAny(s, "pP") {
		s += "p0"
	}
	f, err := strconv.ParseFloat(s, 64)
	return number(f), err == nil || errors.Is(err, strconv.ErrRange)
}

func cutSign(s string) (rest string, isNegative bool) {
	if strings.HasPrefix(s, "-") {
		return s[1:], true
	}
	return strings.TrimPrefix(s, "+"), false
}

func newNaN(isNegative bool) number {
	if isNegative {
		return number(math.Copysign(math.NaN(), -1))
	}
	return number(math.NaN())
}

// parseUnsigned works like strtoul in C: a negative number wraps around, and a large one saturates.
func parseUnsigned(s string, base int) (uint64, bool) {
	digits, isNegative := cutSign(strings.Trim(string(text(s).beforeNUL()), whitespace))
	digits = strings.ToLower(digits)
	if base == 16 {
		digits = strings.TrimPrefix(digits, "0x")
	}
	if digits == "" || strings.Trim(digits, "0123456789abcdefghijklmnopqrstuvwxyz"[:base]) != "" {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, base, 64) // It can only be out of range
	if isNegative && err == nil {
		return -n, true
	}
	return n, true
}

// format works like %g in C.
func (n number) format(digits int) string {
	if math.IsNaN(float64(n)) && math.Signbit(float64(n)) {
		return "-nan"
	}
	s := strconv.FormatFloat(float64(n), 'g', digits, 64)
	if !n.isFinite() {
		return strings.ToLower(strings.TrimPrefix(s, "+"))
	}
	return s
}

func (n number) isFinite() bool { return math.Abs(float64(n)) <= math.MaxFloat64 }

// truncate drops the fraction. Out of range, it returns what Redis does on x86-64.
func (n number) truncate() int64 {
	if math.Abs(float64(n)) < 1<<63 {
		return int64(n)
	}
	return math.MinInt64
}

// truncateUnsigned is truncate for the unsigned conversions of string.format.
func (n number) truncateUnsigned() uint64 {
	switch {
	case n >= 1<<64:
		return 0
	case n >= 1<<63:
		return uint64(n)
	}
	return uint64(n.truncate())
}

// textBuilder builds a string of unknown length within the memory limit.
type textBuilder struct {
	m       *machine
	builder strings.Builder
}

func (b *textBuilder) write(s text) {
	b.m.chargeInstructions(1)
	if b.builder.Len()+len(s) > b.builder.Cap() {
		b.m.chargeMemory(2*b.builder.Cap() + len(s)) // The capacity that Grow chooses
		b.builder.Grow(len(s))
	}
	b.builder.WriteString(string(s))
}

func (b *textBuilder) text() text { return text(b.builder.String()) }

func (b *textBuilder) writeQuoted(s text, escapes *[256]text) {
	b.write(`"`)
	copied := 0
	for i := range len(s) {
		if escape := escapes[s[i]]; escape != "" {
			b.write(s[copied:i])
			b.write(escape)
			copied = i + 1
		}
	}
	b.write(s[copied:])
	b.write(`"`)
}
