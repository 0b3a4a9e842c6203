package script

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// This file converts between numbers and strings. The methods of machine charge that work to the execution's limits.

// toNumber converts a number or a numeric string.
func (m *machine) toNumber(v value) (number, bool) {
	if v.has(kindText) {
		return m.parseNumber(v.text())
	}
	return v.number(), v.isNumber()
}

func (m *machine) parseNumber(s text) (number, bool) {
	m.chargeInstructions(len(s))
	if n, ok := parseShortDecimal(s); ok {
		return n, true
	}
	n, ok := parseNumber(string(s))
	m.chargeMagnitude(n)
	if ok && (n == 0 || !n.isFinite()) && strings.ContainsAny(string(s), "eE") {
		m.chargeMagnitude(math.MaxFloat64) // The exponent may have been out of range.
	}
	return n, ok
}

// parseShortDecimal parses the common numbers, such as 12 or -0.5, and rejects all others. Their digits and their
// power of ten are exact in a float64, so the quotient is correctly rounded.
//
// Compared with strconv, this function and appendShortDecimal save about 40 % of the time of a script that decodes
// and encodes a JSON array of decimals (BenchmarkScript/JSONNumbers).
func parseShortDecimal(s text) (number, bool) {
	const exactDigits = 15
	digits, isNegative := cutSign(string(s))
	if digits == "" || digits == "." || len(digits) > exactDigits {
		return 0, false
	}
	var mantissa int64
	decimals := -1 // Until the point
	for i := range len(digits) {
		switch c := digits[i]; {
		case isDigit(c):
			mantissa = 10*mantissa + int64(c-'0')
		case c == '.' && decimals < 0:
			decimals = len(digits) - i - 1
		default:
			return 0, false
		}
	}
	n := number(mantissa)
	if decimals > 0 {
		n /= number(math.Pow10(decimals))
	}
	if isNegative {
		n = -n
	}
	return n, true
}

// toText converts a string or a number.
func (m *machine) toText(v value) (text, bool) {
	if v.isNumber() {
		var scratch [maxNumberLen]byte
		return text(m.appendNumber(scratch[:0], v.number())), true
	}
	return v.text(), v.has(kindText)
}

// maxNumberLen bounds the text that appendNumber adds.
const maxNumberLen = 24

// appendNumber appends n in Lua's format, which is %.14g.
func (m *machine) appendNumber(b []byte, n number) []byte {
	const digits = 14
	m.chargeInstructions(slowInstructions)
	size := math.Abs(float64(n))
	switch whole := n.truncate(); {
	case number(whole) == n && size >= 1 && size < 1e14:
		return strconv.AppendInt(b, whole, 10)
	case size >= 1e-4 && size < 1e10 && math.Round(size*1e4)/1e4 == size:
		return appendShortDecimal(b, n)
	case n.isFinite():
		return strconv.AppendFloat(b, float64(n), 'g', digits, 64)
	}
	return append(b, n.format(digits)...)
}

// appendShortDecimal appends a number that is the closest to a decimal with at most ten digits before the point and
// four after it. Rounding to 14 digits would yield that decimal, but is several times slower.
func appendShortDecimal(b []byte, n number) []byte {
	if n < 0 {
		b = append(b, '-')
	}
	scaled := int64(math.Round(math.Abs(float64(n)) * 1e4))
	b = strconv.AppendInt(b, scaled/1e4, 10)
	b = append(b, '.')
	for fraction := scaled % 1e4; fraction > 0; fraction = fraction % 1e3 * 10 {
		b = append(b, byte('0'+fraction/1e3))
	}
	return b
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
