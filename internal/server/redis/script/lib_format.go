package script

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// The limits of Lua for a directive.
const (
	maxFlags       = 5
	maxWidthDigits = 2
	// A string of this length is copied as a whole, unless the directive has a precision.
	longStringLen = 100
)

var luaEscapes = [256]text{0: `\000`, '\n': "\\\n", '\r': `\r`, '"': `\"`, '\\': `\\`}

// directive is one conversion of string.format.
type directive struct {
	flags     string
	width     string
	precision string // Empty, or starts with a dot
	verb      string
}

// stringFormat implements Lua's string.format, whose directives follow C's printf.
func stringFormat(m *machine, args arguments) {
	format := string(args.text(0))
	out := textBuilder{m: m}
	for next := 1; ; {
		literal, rest, found := strings.Cut(format, "%")
		out.write(text(literal))
		if !found {
			m.push(out.text().toValue())
			return
		}
		m.chargeInstructions(directiveInstructions)
		if after, isEscape := strings.CutPrefix(rest, "%"); isEscape {
			out.write("%")
			format = after
			continue
		}
		if next >= len(args.values) {
			args.fail(next, "no value")
		}
		d, length := parseDirective(m, rest)
		d.write(&out, args, next)
		format = rest[length:]
		next++
	}
}

func parseDirective(m *machine, format string) (d directive, length int) {
	format = format[:min(len(format), len("-+ #099.99f"))]
	rest := format
	cut := func(n int) (prefix string) {
		prefix, rest = rest[:n], rest[n:]
		return prefix
	}
	d.flags = cut(countFlags(rest))
	d.width = cut(countDigits(rest))
	if strings.HasPrefix(rest, ".") {
		d.precision = cut(1 + countDigits(rest[1:]))
	}
	_, verbLen := utf8.DecodeRuneInString(rest)
	d.verb = cut(verbLen)
	switch {
	case len(d.flags) > maxFlags:
		m.fail("invalid format (repeated flags)")
	case len(d.width) > maxWidthDigits, len(d.precision) > 1+maxWidthDigits:
		m.fail("invalid format (width or precision too long)")
	}
	return d, len(format) - len(rest)
}

// countFlags returns the number of flags at the start of s.
func countFlags(s string) int { return len(s) - len(strings.TrimLeft(s, "-+ #0")) }

// countDigits returns the number of digits at the start of s.
func countDigits(s string) (count int) {
	for count < len(s) && isDigit(s[count]) {
		count++
	}
	return count
}

func (d *directive) write(out *textBuilder, args arguments, i int) {
	switch d.verb {
	case "s":
		s := args.text(i)
		if d.precision != "" {
			s = s.slice(1, parseWidth(d.precision[1:]))
		}
		if len(s) < longStringLen {
			s = s.beforeNUL()
		}
		out.write(d.pad(s))
	case "q":
		out.writeQuoted(args.text(i), &luaEscapes)
	case "c":
		out.write(d.pad(text([]byte{byte(args.integer(i))})).beforeNUL())
	case "d", "i":
		n := args.number(i).truncate()
		out.write(d.formatInteger(d.formatSign(n < 0), strings.TrimPrefix(strconv.FormatInt(n, 10), "-")))
	case "o", "u", "x", "X":
		out.write(d.formatUnsigned(args.number(i).truncateUnsigned()))
	case "e", "E", "f", "g", "G":
		out.m.chargeMagnitude(args.number(i))
		out.write(d.formatFloat(args.number(i)))
	default:
		out.m.fail("invalid option '%" + d.verb + "' to 'format'")
	}
}

func (d *directive) has(flag string) bool { return strings.Contains(d.flags, flag) }

func (d *directive) formatSign(isNegative bool) string {
	switch {
	case isNegative:
		return "-"
	case d.has("+"):
		return "+"
	case d.has(" "):
		return " "
	}
	return ""
}

func (d *directive) formatUnsigned(n uint64) text {
	prefix := ""
	if d.has("#") && n != 0 && strings.EqualFold(d.verb, "x") {
		prefix = "0" + d.verb
	}
	return d.formatInteger(prefix, fmt.Sprintf("%"+strings.ReplaceAll(d.verb, "u", "d"), n))
}

// formatInteger pads digits by the rules of C, which differ from those of package fmt.
func (d *directive) formatInteger(prefix, digits string) text {
	minDigits := 1
	switch {
	case d.precision != "":
		minDigits = parseWidth(d.precision[1:])
	case d.has("0") && !d.has("-"):
		minDigits = max(parseWidth(d.width)-len(prefix), 1)
	}
	digits = strings.TrimPrefix(digits, "0") // Zero consists only of padding, so "%.0d" prints nothing for it
	if d.verb == "o" && d.has("#") {
		minDigits = max(minDigits, len(digits)+1)
	}
	return d.pad(text(prefix + strings.Repeat("0", max(minDigits-len(digits), 0)) + digits))
}

func (d *directive) formatFloat(n number) text {
	if n.isFinite() {
		return text(fmt.Sprintf("%"+d.flags+d.width+cmp.Or(d.precision, ".6")+d.verb, float64(n)))
	}
	name, isNegative := strings.CutPrefix(n.format(-1), "-")
	if d.verb == "E" || d.verb == "G" {
		name = strings.ToUpper(name)
	}
	return d.pad(text(d.formatSign(isNegative) + name))
}

// pad counts the width in bytes, unlike package fmt.
func (d *directive) pad(s text) text {
	missing := parseWidth(d.width) - len(s)
	if missing <= 0 {
		return s
	}
	padding := text(strings.Repeat(" ", missing))
	if d.has("-") {
		return s + padding
	}
	return padding + s
}

// parseWidth returns 0 for no digits.
func parseWidth(digits string) (width int) {
	for i := range len(digits) {
		width = 10*width + int(digits[i]-'0')
	}
	return width
}
