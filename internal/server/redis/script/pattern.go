package script

import "strings"

const (
	// maxCaptures is Lua's limit for one pattern.
	maxCaptures = 32
	// maxLiteralLen is the longest pattern that simplifyLiteral examines. It sizes a buffer on the stack.
	maxLiteralLen = 256
)

// matcher matches a Lua pattern by backtracking. Every step counts as an instruction.
type matcher struct {
	m        *machine
	subject  text
	pattern  text
	plain    bool // The pattern is a literal string
	anchored bool

	// The latest match
	start    int
	end      int
	captures []span
}

// span is a capture. Its end is an offset, spanOpen or spanPosition.
type span struct {
	start int
	end   int
}

const (
	spanOpen     = -1 // The closing parenthesis has not been matched yet
	spanPosition = -2 // The capture is (), which yields its position instead of a string
)

func newMatcher(args arguments) *matcher {
	args.m.chargeMemory(objectBytes)
	p := &matcher{
		m:       args.m,
		subject: args.text(0),
		pattern: args.text(1).beforeNUL(),
	}
	args.m.chargeScan(p.pattern)
	p.anchored = strings.HasPrefix(string(p.pattern), "^")
	return p
}

// simplifyLiteral makes a pattern plain if it matches only one string. A plain search needs fewer steps.
func (p *matcher) simplifyLiteral() {
	const special = "^$()%.[]*+-?"
	var literal [maxLiteralLen]byte
	if len(p.pattern) > len(literal) {
		return
	}
	p.m.chargeInstructions(len(p.pattern) / 8)
	n := 0
	for i := 0; i < len(p.pattern); i++ {
		isEscaped := p.pattern[i] == '%' && i+1 < len(p.pattern)
		if isEscaped {
			i++
		}
		// Only an escaped special character, such as "%.", or an unescaped ordinary one is literal. "%a" is a class.
		if isSpecial := strings.IndexByte(special, p.pattern[i]) >= 0; isSpecial != isEscaped {
			return
		}
		literal[n] = p.pattern[i]
		n++
	}
	p.m.chargeMemory(n)
	p.pattern, p.plain = text(literal[:n]), true
}

// search finds the first match at or after offset.
func (p *matcher) search(offset int) bool {
	p.captures = p.captures[:0]
	for p.start = offset; p.start <= len(p.subject); p.start++ {
		switch {
		case p.plain:
			p.m.chargeInstructions(1)
			p.m.chargeScan(p.pattern)
			if strings.HasPrefix(string(p.subject[p.start:]), string(p.pattern)) {
				p.end = p.start + len(p.pattern)
				return true
			}
		case p.anchored:
			return p.match(p.start, p.pattern[1:], 0)
		case p.match(p.start, p.pattern, 0):
			return true
		}
	}
	return false
}

// nextOffset returns where to search after the latest match, which may be empty.
func (p *matcher) nextOffset() int { return max(p.end, p.start+1) }

// match reports whether the rest of a pattern matches at an offset, and sets p.end if it does.
func (p *matcher) match(at int, pattern text, depth int) bool {
	checkNesting(depth)
	for ; ; at++ {
		p.m.chargeInstructions(1)
		switch {
		case pattern == "" || pattern == "$":
			p.end = at
			return pattern == "" || at == len(p.subject)
		case pattern[0] == '(':
			return p.openCapture(at, pattern[1:], depth+1)
		case pattern[0] == ')':
			return p.closeCapture(at, pattern[1:], depth+1)
		case len(pattern) > 1 && pattern[0] == '%':
			switch c := pattern[1]; {
			case c == 'b':
				return p.matchBalanced(at, pattern[2:], depth+1)
			case c == 'f':
				return p.matchFrontier(at, pattern[2:], depth+1)
			case isDigit(c):
				return p.matchCaptured(at, int(c)-'1', pattern[2:], depth+1)
			}
		}
		class := pattern[:p.measureClass(pattern)]
		pattern = pattern[len(class):]
		if pattern != "" && strings.IndexByte("*+-?", pattern[0]) >= 0 {
			return p.matchRepeated(at, class, pattern[0], pattern[1:], depth+1)
		}
		if !p.matchByte(at, class) {
			return false
		}
	}
}

func (p *matcher) matchRepeated(at int, class text, quantifier byte, rest text, depth int) bool {
	switch quantifier {
	case '?':
		if p.matchByte(at, class) && p.match(at+1, rest, depth) {
			return true
		}
		return p.match(at, rest, depth)
	case '-':
		for ; !p.match(at, rest, depth); at++ {
			if !p.matchByte(at, class) {
				return false
			}
		}
		return true
	}
	end := at
	for p.matchByte(end, class) {
		end++
	}
	if quantifier == '+' {
		at++
	}
	for ; end >= at; end-- {
		if p.match(end, rest, depth) {
			return true
		}
	}
	return false
}

// matchBalanced matches %b, whose two delimiters start rest.
func (p *matcher) matchBalanced(at int, rest text, depth int) bool {
	if len(rest) < 2 {
		p.m.fail("unbalanced pattern")
	}
	if at == len(p.subject) || p.subject[at] != rest[0] {
		return false
	}
	open := 1
	for at++; at < len(p.subject) && open > 0; at++ {
		p.m.chargeInstructions(1)
		switch p.subject[at] {
		case rest[1]:
			open--
		case rest[0]:
			open++
		}
	}
	return open == 0 && p.match(at, rest[2:], depth)
}

// matchFrontier matches %f, whose set starts rest. Both ends of the subject count as a zero byte.
func (p *matcher) matchFrontier(at int, rest text, depth int) bool {
	if rest == "" || rest[0] != '[' {
		p.m.fail("missing '[' after '%f' in pattern")
	}
	set := rest[:p.measureClass(rest)]
	var before, after byte
	if at > 0 {
		before = p.subject[at-1]
	}
	if at < len(p.subject) {
		after = p.subject[at]
	}
	return !matchesClass(before, set) && matchesClass(after, set) && p.match(at, rest[len(set):], depth)
}

// matchCaptured matches a back reference to capture i.
func (p *matcher) matchCaptured(at, i int, rest text, depth int) bool {
	if i < 0 || i >= len(p.captures) || p.captures[i].end == spanOpen {
		p.m.fail("invalid capture index")
	}
	captured := p.capture(i)
	s, isText := captured.text(), captured.has(kindText)
	p.m.chargeScan(s)
	return isText && strings.HasPrefix(string(p.subject[at:]), string(s)) && p.match(at+len(s), rest, depth)
}

func (p *matcher) openCapture(at int, rest text, depth int) bool {
	count := len(p.captures)
	if count == maxCaptures {
		p.m.fail("too many captures")
	}
	if count == cap(p.captures) {
		p.m.chargeMemory((count + 1) * slotBytes)
	}
	p.captures = append(p.captures, span{at, spanOpen})
	if rest != "" && rest[0] == ')' {
		p.captures[count].end = spanPosition
		rest = rest[1:]
	}
	if p.match(at, rest, depth) {
		return true
	}
	p.captures = p.captures[:count]
	return false
}

func (p *matcher) closeCapture(at int, rest text, depth int) bool {
	i := len(p.captures) - 1
	for i >= 0 && p.captures[i].end != spanOpen {
		i--
	}
	if i < 0 {
		p.m.fail("invalid pattern capture")
	}
	p.captures[i].end = at
	if p.match(at, rest, depth) {
		return true
	}
	p.captures[i].end = spanOpen
	return false
}

// measureClass returns the length of the character class that starts a pattern.
func (p *matcher) measureClass(pattern text) int {
	switch pattern[0] {
	case '%':
		if len(pattern) == 1 {
			p.m.fail("malformed pattern (ends with '%')")
		}
		return 2
	case '[':
		first := 1 // The first member may be a closing bracket.
		if strings.HasPrefix(string(pattern), "[^") {
			first++
		}
		for i := first; i < len(pattern); i++ {
			p.m.chargeInstructions(1)
			if pattern[i] == '%' {
				i++
			} else if pattern[i] == ']' && i > first {
				return i + 1
			}
		}
		p.m.fail("malformed pattern (missing ']')")
	}
	return 1
}

func (p *matcher) matchByte(at int, class text) bool {
	p.m.chargeInstructions(len(class))
	return at < len(p.subject) && matchesClass(p.subject[at], class)
}

func matchesClass(c byte, class text) bool {
	switch class[0] {
	case '.':
		return true
	case '%':
		return isInClass(c, class[1])
	case '[':
		set, negated := strings.CutPrefix(string(class[1:len(class)-1]), "^")
		return isInSet(c, set) != negated
	}
	return c == class[0]
}

func isInSet(c byte, set string) (found bool) {
	for set != "" && !found {
		switch {
		case len(set) >= 2 && set[0] == '%':
			found = isInClass(c, set[1])
			set = set[2:]
		case len(set) >= 3 && set[1] == '-':
			found = set[0] <= c && c <= set[2]
			set = set[3:]
		default:
			found = c == set[0]
			set = set[1:]
		}
	}
	return found
}

func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isLower(c byte) bool  { return 'a' <= c && c <= 'z' }
func isLetter(c byte) bool { return isLower(c | caseBit) }

var classes = [256]func(c byte) bool{
	'a': isLetter,
	'c': func(c byte) bool { return c < ' ' || c == 0x7f },
	'd': isDigit,
	'l': isLower,
	'p': func(c byte) bool { return '!' <= c && c <= '~' && !isLetter(c) && !isDigit(c) },
	's': func(c byte) bool { return strings.IndexByte(whitespace, c) >= 0 },
	'u': func(c byte) bool { return isLetter(c) && !isLower(c) },
	'w': func(c byte) bool { return isLetter(c) || isDigit(c) },
	'x': func(c byte) bool { return isDigit(c) || (isLetter(c) && c|caseBit <= 'f') },
	'z': func(c byte) bool { return c == 0 },
}

// isInClass matches c against %name. An upper-case name selects the complement.
func isInClass(c, name byte) bool {
	if contains := classes[name|caseBit]; contains != nil {
		return contains(c) == isLower(name)
	}
	return c == name
}

// capture returns a capture of the latest match. A pattern without captures yields the whole match.
func (p *matcher) capture(i int) value {
	switch {
	case i == 0 && len(p.captures) == 0:
		return p.subject[p.start:p.end].toValue()
	case i >= len(p.captures):
		p.m.fail("invalid capture index")
	case p.captures[i].end == spanOpen:
		p.m.fail("unfinished capture")
	case p.captures[i].end == spanPosition:
		return number(p.captures[i].start + 1).toValue()
	}
	return p.subject[p.captures[i].start:p.captures[i].end].toValue()
}

func (p *matcher) pushCaptures() {
	for i := range max(len(p.captures), 1) {
		p.m.push(p.capture(i))
	}
}
