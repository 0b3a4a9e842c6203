package memcached

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// Two servers assign different CAS uniques to the same item. Before replies are compared, each
// unique is replaced by a placeholder ({cas1}, {cas2}, ...) in the order in which that server first
// returned it. A placeholder in a request is replaced by that server's unique.

// casTable maps the CAS uniques of one server to placeholder IDs.
type casTable struct {
	ids     map[casUnique]int
	numbers []uint64
	latest  map[string][]int // IDs by key, newest last
}

// casUnique includes the key, because two keys may have the same number.
type casUnique struct {
	key    string
	number uint64
}

func newCASTable() *casTable {
	return &casTable{ids: map[casUnique]int{}, latest: map[string][]int{}}
}

// placeholderFor returns the placeholder of a CAS unique. 0 means no unique and is left unchanged.
func (n *casTable) placeholderFor(key, number string) string {
	v, err := strconv.ParseUint(number, 10, 64)
	if err != nil || v == 0 || strconv.FormatUint(v, 10) != number {
		return number
	}
	u := casUnique{key, v}
	id, ok := n.ids[u]
	if !ok {
		n.numbers = append(n.numbers, v)
		id = len(n.numbers)
		n.ids[u] = id
		n.latest[key] = append(n.latest[key], id)
	}
	return "{cas" + strconv.Itoa(id) + "}"
}

func (n *casTable) uniqueByID(id int) (uint64, bool) {
	if id < 1 || id > len(n.numbers) {
		return 0, false
	}
	return n.numbers[id-1], true
}

// recentID returns the ID of the key's unique that is back steps before the newest, or 0.
func (n *casTable) recentID(key string, back int) int {
	ids := n.latest[key]
	if back >= len(ids) {
		return 0
	}
	return ids[len(ids)-1-back]
}

// canonicalize returns a reply in a form that is comparable between servers: the reply line, and a
// second line for the value, if any. key is the key of the request.
func (n *casTable) canonicalize(key string, u harness.Reply) []string {
	f := strings.Split(u.Line, " ")
	switch f[0] {
	case "VALUE":
		if len(f) == 5 {
			f[4] = n.placeholderFor(f[1], f[4])
		}
	case "HD", "VA", "NF", "NS", "EX", "EN":
		for i, flag := range f {
			if i > 0 && len(flag) > 1 && flag[0] == 'c' {
				f[i] = "c" + n.placeholderFor(key, flag[1:])
			}
		}
	case "ME":
		for i, pair := range f {
			name, value, ok := strings.Cut(pair, "=")
			switch {
			case !ok || i < 2:
			case name == "cas":
				f[i] = "cas=" + n.placeholderFor(f[1], value)
			case name == "cls" || name == "size":
				// An item's slab class and size depend on the implementation.
				f[i] = name + "=0"
			}
		}
	}
	for i := range f {
		f[i] = escapeField(f[i])
	}
	lines := []string{strings.Join(f, " ")}
	if u.Value != nil {
		v, ok := strings.CutSuffix(string(u.Value), "\r\n")
		if !ok {
			v += "{no end of line}"
		}
		lines = append(lines, escapeText(v))
	}
	return lines
}

// escapeField is like escapeText, but leaves a CAS placeholder unchanged.
func escapeField(s string) string {
	if i := strings.Index(s, "{cas"); i >= 0 && strings.HasSuffix(s, "}") {
		return escapeText(s[:i]) + s[i:]
	}
	return escapeText(s)
}

// escapeText returns s as one readable line, with \xNN for an unprintable byte and {x*1000} for a
// long run of one byte.
func escapeText(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); {
		run := 1
		for i+run < len(s) && s[i+run] == s[i] {
			run++
		}
		c := escapeByte(s[i], i+run == len(s))
		if run >= 20 {
			fmt.Fprintf(&b, "{%s*%d}", c, run)
		} else {
			b.WriteString(strings.Repeat(escapeByte(s[i], false), run-1) + c)
		}
		i += run
	}
	return b.String()
}

func escapeByte(c byte, last bool) string {
	switch {
	case c == '\r':
		return `\r`
	case c == '\n':
		return `\n`
	case c == '\\':
		return `\\`
	case c < ' ', c > '~', c == '{', c == ' ' && last:
		return fmt.Sprintf(`\x%02x`, c)
	}
	return string(rune(c))
}

var escapePattern = regexp.MustCompile(`\\(?:r|n|\\|x[0-9a-f]{2})|\{(?:(\\x[0-9a-f]{2}|\\[rn\\]|.)\*(\d+)|cas(\d+))\}`)

// unescapeText reverses escapeText, and replaces CAS placeholders by this server's uniques.
func (n *casTable) unescapeText(t testing.TB, s string) string {
	return escapePattern.ReplaceAllStringFunc(s, func(m string) string {
		switch m {
		case `\r`:
			return "\r"
		case `\n`:
			return "\n"
		case `\\`:
			return `\`
		}
		sub := escapePattern.FindStringSubmatch(m)
		switch {
		case m[0] == '\\':
			v, err := strconv.ParseUint(m[2:], 16, 8)
			if err != nil {
				t.Fatalf("%q: %v", m, err)
			}
			return string([]byte{byte(v)})
		case sub[3] != "":
			id, _ := strconv.Atoi(sub[3])
			number, ok := n.uniqueByID(id)
			if !ok {
				t.Errorf("%s: only %d uniques were seen so far", m, len(n.numbers))
			}
			return strconv.FormatUint(number, 10)
		default:
			count, _ := strconv.Atoi(sub[2])
			return strings.Repeat(n.unescapeText(t, sub[1]), count)
		}
	})
}

// allowedDifference is a deviation from memcached that docs/reference/PROTOCOL.md documents.
type allowedDifference struct {
	reason           string
	request          *regexp.Regexp
	memcached, unkai *regexp.Regexp
}

var allowedDifferences = []allowedDifference{
	{
		reason:    "each server has its own version",
		request:   regexp.MustCompile(`^version\b`),
		memcached: regexp.MustCompile(`^VERSION \S+$`),
		unkai:     regexp.MustCompile(`^VERSION \S+$`),
	},
	{
		reason:    "the value of a rejected command is skipped, as in newer versions of memcached",
		request:   regexp.MustCompile(`^(set|add|replace|append|prepend|cas|ms) `),
		memcached: regexp.MustCompile(`^CLIENT_ERROR bad command line format\nERROR$`),
		unkai:     regexp.MustCompile(`^CLIENT_ERROR bad command line format$`),
	},
	{
		reason:    "the connection closes if the length of a value is uncertain",
		request:   regexp.MustCompile(`^(?i:set|add|replace|append|prepend|cas|ms)\b`),
		memcached: regexp.MustCompile(`^(CLIENT_)?ERROR`),
		unkai:     regexp.MustCompile(`^((CLIENT_)?ERROR.*\n)?\{closed\}$`),
	},
	{
		reason:    "a quiet ma does not report a counter that it created, as in newer versions of memcached",
		request:   regexp.MustCompile(`^ma .* q\b`),
		memcached: regexp.MustCompile(`^(HD|VA) ?[^\n]*(\n\d+)?$`),
		unkai:     regexp.MustCompile(`^$`),
	},
}

// repliesMatch compares two servers' replies to one request. elapsed is the age of the session.
func repliesMatch(request string, theirs, subject []string, elapsed time.Duration) bool {
	if len(theirs) == len(subject) {
		equal := true
		for i := range theirs {
			equal = equal && harness.IsSameReply(theirs[i], subject[i], elapsed)
		}
		if equal {
			return true
		}
	}
	a, b := strings.Join(theirs, "\n"), strings.Join(subject, "\n")
	for _, d := range allowedDifferences {
		if d.request.MatchString(request) && d.memcached.MatchString(a) && d.unkai.MatchString(b) {
			return true
		}
	}
	return false
}

func TestEscapingRoundTrips(t *testing.T) {
	n := newCASTable()
	for _, s := range []string{"", "plain", "a b ", "{", "\\x41", "\x00\r\n\xff", strings.Repeat("{", 40), strings.Repeat(" ", 30), strings.Repeat("\\", 21)} {
		if got := n.unescapeText(t, escapeText(s)); got != s {
			t.Errorf("%q decoded as %q from %q", s, got, escapeText(s))
		}
	}
}

func TestCASUniquesAreComparedByPlaceholder(t *testing.T) {
	a, b := newCASTable(), newCASTable()
	first := a.canonicalize("k", harness.Reply{Line: "VALUE k 0 1 17", Value: []byte("x\r\n")})
	second := b.canonicalize("k", harness.Reply{Line: "VALUE k 0 1 4711", Value: []byte("x\r\n")})
	if !repliesMatch("gets k", first, second, 0) {
		t.Errorf("%q and %q differ", first, second)
	}
	again := a.canonicalize("k", harness.Reply{Line: "HD c17"})
	other := b.canonicalize("k", harness.Reply{Line: "HD c4712"})
	if repliesMatch("mg k c", again, other, 0) {
		t.Errorf("%q and %q agree, although only the second unique changed", again, other)
	}
	for _, c := range []struct {
		theirs, ours string
		elapsed      time.Duration
		match        bool
	}{
		{"HD t10", "HD t-1", time.Hour, false}, {"HD t10", "HD t9", 0, true}, {"HD t10", "HD t7", 0, false},
		{"HD t10", "HD t7", time.Second, true}, {"HD t10", "HD f7", time.Hour, false},
	} {
		if repliesMatch("mg k t", []string{c.theirs}, []string{c.ours}, c.elapsed) != c.match {
			t.Errorf("seconds are compared wrongly: %+v", c)
		}
	}
}
