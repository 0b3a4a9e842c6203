package terms

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// What is found in a value, by the standard library: scalars as they print, with their kind.
func naive(text []byte, path Path) (out []string) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var v any
	if !json.Valid(text) || d.Decode(&v) != nil {
		return nil
	}
	var walk func(v any, rest Path)
	walk = func(v any, rest Path) {
		switch v := v.(type) {
		case []any:
			for _, e := range v {
				walk(e, rest)
			}
		case map[string]any:
			if len(rest) > 0 {
				if e, ok := v[rest[0]]; ok {
					walk(e, rest[1:])
				}
			}
		case nil:
		default:
			if len(rest) == 0 {
				out = append(out, show(v))
			}
		}
	}
	walk(v, path)
	slices.Sort(out)
	return out
}

func show(v any) string {
	if n, ok := v.(json.Number); ok {
		r, _ := new(big.Rat).SetString(string(n))
		return "number " + r.RatString()
	}
	return fmt.Sprintf("%T %v", v, v)
}

// found is the same by this package.
func found(text []byte, path Path) (out []string) {
	for _, f := range all(text, path) {
		s := read(f, nil)
		switch s.kind {
		case isFalse, isTrue:
			out = append(out, fmt.Sprintf("bool %v", s.kind == isTrue))
		case isText:
			out = append(out, "string "+string(s.text))
		default:
			out = append(out, "number "+s.rat().RatString())
		}
	}
	slices.Sort(out)
	return out
}

func all(text []byte, path Path) (out [][]byte) {
	s := scanner{b: text, most: len(text)}
	if s.find(path) {
		for i := range s.n {
			out = append(out, s.found(i))
		}
	}
	return out
}

func (s *scalar) rat() *big.Rat {
	if s.kind == isZero {
		return new(big.Rat)
	}
	r, ok := new(big.Rat).SetString(fmt.Sprintf("0.%se%d", s.text, s.exp))
	if !ok {
		panic(fmt.Sprintf("0.%se%d", s.text, s.exp))
	}
	if s.kind == isNegative {
		r.Neg(r)
	}
	return r
}

// maker makes random JSON, in which keys repeat and scalars are near each other.
type maker struct {
	*rand.Rand
	b bytes.Buffer
}

func (m *maker) pick(of ...string) string { return of[m.IntN(len(of))] }

func (m *maker) number() string {
	n := m.pick("", "-") + m.pick("0", "1", "12", "100", "9007199254740993", "18446744073709551615", "3")
	return n + m.pick("", "", ".0", ".5", ".50", ".25", ".001") + m.pick("", "", "e0", "E+2", "e-2", "e10")
}

func (m *maker) text() string {
	return `"` + m.pick("", "a", "ab", `\u0061b`, `a\n`, `\"`, "é", `\u00e9`, `\ud83d\ude00`, `\ud83d`, "a long text of which the end", "a long text of which the beginning", "12", `\\`, "\x7f") + `"`
}

func (m *maker) space() { m.b.WriteString(m.pick("", "", "", " ", "\n\t ")) }

func (m *maker) value(depth int) {
	m.space()
	defer m.space()
	switch n := m.IntN(8); {
	case n < 2:
		m.b.WriteString(m.number())
	case n < 4 || depth == 0:
		m.b.WriteString(m.text())
	case n == 4:
		m.b.WriteString(m.pick("true", "false", "null"))
	case n == 5:
		m.b.WriteByte('[')
		for i := range m.IntN(4) {
			if i > 0 {
				m.b.WriteByte(',')
			}
			m.value(depth - 1)
		}
		m.b.WriteByte(']')
	default:
		m.b.WriteByte('{')
		keys := []string{`"a"`, `"b"`, `"\u0063"`, `"a.b"`, `"ab"`}
		m.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		for i, key := range keys[:m.IntN(len(keys))] {
			if i > 0 {
				m.b.WriteByte(',')
			}
			m.space()
			m.b.WriteString(key)
			m.space()
			m.b.WriteByte(':')
			m.value(depth - 1)
		}
		m.b.WriteByte('}')
	}
}

var paths = []Path{{}, {"a"}, {"a", "b"}, {"c"}, {"b", "a", "c"}}

// The same is found as by the standard library, also where the text has been damaged.
func TestFinds(t *testing.T) {
	m := maker{Rand: rand.New(rand.NewPCG(1, 2))}
	some := 0
	for range 3_000 {
		m.b.Reset()
		m.value(4)
		text := m.b.Bytes()
		if m.IntN(3) == 0 {
			const wrong = "{}[],:\"\\0-. t\x01"
			text[m.IntN(len(text))] = wrong[m.IntN(len(wrong))]
		}
		if !utf8.Valid(text) { // the library replaces such bytes
			continue
		}
		for _, p := range paths {
			want, got := naive(text, p), found(text, p)
			if !slices.Equal(want, got) && !repeats(text) {
				t.Fatalf("%q at %q: %q, not %q", text, p, got, want)
			}
			some += len(want)
		}
	}
	if some < 1_000 {
		t.Errorf("only %d scalars were found", some)
	}
}

// repeats reports whether an object may have a key twice: then the library takes the last one.
func repeats(text []byte) bool {
	for _, key := range []string{`"a"`, `"b"`, `c"`, `63"`, `"ab"`, `""`, `"a.b"`} {
		if bytes.Count(text, []byte(key)) > 1 {
			return true
		}
	}
	return false
}

// group is where the scalars of a kind are among the others.
func group(s string) int {
	switch s[0] {
	case 'f':
		return 0
	case 't':
		return 1
	case '"':
		return 3
	}
	return 2
}

func (m *maker) scalar() string {
	switch m.IntN(5) {
	case 0:
		return m.pick("true", "false")
	case 1, 2:
		return m.text()
	}
	return m.number()
}

// order is how two scalars are to be sorted.
func order(a, b string) int {
	x, y := read([]byte(a), nil), read([]byte(b), nil)
	switch g := group(a); {
	case g != group(b):
		return cmp.Compare(g, group(b))
	case g == 2:
		return x.rat().Cmp(y.rat())
	default:
		return bytes.Compare(x.text, y.text)
	}
}

// Terms sort as the scalars do, in their first 16 bytes; and the same terms are those of equal
// scalars.
func TestTermsSort(t *testing.T) {
	m := maker{Rand: rand.New(rand.NewPCG(3, 4))}
	for range 10_000 {
		a, b := m.scalar(), m.scalar()
		x, y := read([]byte(a), nil), read([]byte(b), nil)
		want := order(a, b)
		if got := x.compare(&y); got != want {
			t.Fatalf("%s and %s compare as %d, not %d", a, b, got, want)
		}
		v, w := x.term(), y.term()
		if c := bytes.Compare(v[:prefixLen], w[:prefixLen]); c != 0 && c != want {
			t.Fatalf("the terms of %s and %s compare as %d, not %d", a, b, c, want)
		}
		if (v == w) != (want == 0) {
			t.Fatalf("%s and %s have the terms %x and %x", a, b, v, w)
		}
	}
}

// Numbers beyond all that can be told apart are the largest and the smallest.
func TestFarNumbers(t *testing.T) {
	order := []string{"-2e9999999999", "-9e2147483646", "-9e2147483645", "-1", "-9e-2147483648", "-1e-9999999999", "0", "1e-9999999999", "9e-2147483648", "1", "9e2147483645", "9e2147483646", "2e9999999999"}
	for i := range order[1:] {
		a, b := read([]byte(order[i]), nil), read([]byte(order[i+1]), nil)
		v, w := a.term(), b.term()
		if a.compare(&b) > 0 || bytes.Compare(v[:], w[:]) > 0 {
			t.Errorf("%s is more than %s: %d, %x %x", order[i], order[i+1], a.compare(&b), v, w)
		}
	}
}

// What fulfils a condition has a term that is asked for, and the condition is fulfilled as its
// words say.
func TestConditions(t *testing.T) {
	m := maker{Rand: rand.New(rand.NewPCG(5, 6))}
	hits := 0
	for range 5_000 {
		sign, of := m.pick("=", "=", ">", ">=", "<", "<="), m.scalar()
		if of[0] == 't' || of[0] == 'f' {
			sign = "="
		}
		field := m.pick(".", "a", ".a")
		conditions, err := ParseConditions([]string{field + sign + of})
		if err != nil {
			t.Fatal(err)
		}
		m.b.Reset()
		m.value(2)
		value, c := m.b.Bytes(), &conditions[0]
		path, _ := ParsePath(c.Field)
		want := slices.ContainsFunc(all(value, path), func(f []byte) bool {
			s := string(f)
			is := order(s, of)
			switch sign {
			case "=":
				return is == 0 || s[0] == '"' && of[0] != '"' && s == `"`+of+`"`
			case "<", "<=":
				return group(s) == group(of) && (is < 0 || is == 0 && sign == "<=")
			}
			return group(s) == group(of) && (is > 0 || is == 0 && sign == ">=")
		})
		if got := c.Matches(value); got != want {
			t.Fatalf("%s fulfils %s%s%s: %v, not %v", value, field, sign, of, got, want)
		}
		if !want {
			continue
		}
		hits++
		if !slices.ContainsFunc(path.AppendTerms(nil, value), func(v Term) bool {
			return slices.ContainsFunc(c.TermRanges(), func(r Range) bool {
				return bytes.Compare(r.First[:], v[:]) <= 0 && bytes.Compare(v[:], r.Last[:]) <= 0
			})
		}) {
			t.Fatalf("%s fulfils %s%s%s, and has none of its terms", value, field, sign, of)
		}
	}
	if hits < 100 {
		t.Errorf("only %d values fulfilled their condition", hits)
	}
}

func TestConditionsTogether(t *testing.T) {
	for _, c := range []struct {
		value string
		all   string
		want  bool
	}{
		{`{"age":18}`, "age>=18 age<65", true},
		{`{"age":65}`, "age>=18 age<65", false},
		{`{"age":65}`, "age<65 age<=65", false},
		{`{"age":[17,70]}`, "age>=18 age<65", false}, // one number has to be between them
		{`{"tags":["a","b"]}`, "tags=a tags=b", true},
		{`{"tags":["a"]}`, "tags=a tags=b", false},
		{`{"id":42}`, "id=42", true},
		{`{"id":"42"}`, "id=42", true},
		{`{"id":42}`, `id="42"`, false},
		{`{"id":"0042"}`, "id=0042", true},
		{`{"at":"2026-12-22T10:00"}`, "at>=2026-12 at<2027", true},
		{`{"at":"2026-12-22T10:00"}`, "at>2026-12-22T10:00", false},
		{`{"limit":5}`, ".limit=5", true},
		{`[{"sku":"a"},{"sku":"b"}]`, "sku=b", true},
		{`["apple","pear"]`, ".=pear", true},
		{`{"user":""}`, "user=", true},
		{`{"user":"joe"`, "user=joe", false},
		{`user`, ".=user", false},
	} {
		all, err := ParseConditions(strings.Fields(c.all))
		if err != nil {
			t.Fatal(err)
		}
		got := !slices.ContainsFunc(all, func(one Condition) bool { return !one.Matches([]byte(c.value)) })
		if got != c.want {
			t.Errorf("%s fulfils %s: %v", c.value, c.all, got)
		}
	}
}

func TestWrongConditions(t *testing.T) {
	for _, text := range []string{"", "user", "=joe", "a..b=1", "age>", "age>=", "on>true", "a b=1", strings.Repeat("a", 300) + "=1"} {
		if _, err := ParseConditions([]string{text}); err == nil {
			t.Errorf("%q was read", text)
		}
	}
	if _, err := ParseConditions(slices.Repeat([]string{"a=1"}, MaxConditions+1)); err == nil {
		t.Error("any number of conditions was read")
	}
}

// .NET and PowerShell write one before JSON.
func TestAByteOrderMarkIsPassedOver(t *testing.T) {
	all, err := ParseConditions([]string{"user=joe"})
	if err != nil {
		t.Fatal(err)
	}
	for _, spaces := range []int{0, maxRead} {
		plain := []byte(`{"user":"joe"}` + strings.Repeat(" ", spaces))
		marked := append([]byte("\ufeff"), plain...)
		got, want := all[0].path.AppendTerms(nil, marked), all[0].path.AppendTerms(nil, plain)
		if len(want) != 1 || !slices.Equal(got, want) || !all[0].Matches(marked) {
			t.Errorf("%d bytes have the terms %x, want %x; they match: %v", len(marked), got, want, all[0].Matches(marked))
		}
	}
}

// A value with very many scalars, or a very long one, has one term, by which every question finds it.
func TestManyTerms(t *testing.T) {
	list := func(n int) []byte { return []byte("[" + strings.Repeat("7,", n-1) + "7]") }
	if n := len(Path{}.AppendTerms(nil, list(MaxTerms))); n != MaxTerms {
		t.Errorf("%d terms", n)
	}
	if got := (Path{}).AppendTerms(nil, list(MaxTerms+1)); !slices.Equal(got, []Term{OverflowTerm}) {
		t.Errorf("%x", got)
	}
	long := `{"user":"joe","text":"` + strings.Repeat("a", maxRead) + `"}`
	if got := (Path{"user"}).AppendTerms(nil, []byte(long)); !slices.Equal(got, []Term{OverflowTerm}) {
		t.Errorf("a long value: %x", got)
	}
	for _, long := range []string{`"` + strings.Repeat("a", maxRead) + `"`, strings.Repeat("1", maxRead+1), " true" + strings.Repeat(" ", maxRead)} {
		if got := (Path{}).AppendTerms(nil, []byte(long)); !slices.Equal(got, []Term{OverflowTerm}) {
			t.Errorf("a long value %.5s…: %x", long, got)
		}
		if got := (Path{"user"}).AppendTerms(nil, []byte(long)); got != nil {
			t.Errorf("a long value %.5s…, which has no fields: %x", long, got)
		}
	}
	if got := (Path{"user"}).AppendTerms(nil, make([]byte, maxRead+1)); got != nil {
		t.Errorf("a long value that is no JSON: %x", got)
	}
}

// Reading terms allocates nothing.
func TestAppendAllocatesNothing(t *testing.T) {
	value, path := []byte(session), Path{"user"}
	dst := make([]Term, 0, 4)
	if n := testing.AllocsPerRun(100, func() { dst = path.AppendTerms(dst[:0], value) }); n != 0 || len(dst) != 1 {
		t.Errorf("%v allocations for %d terms", n, len(dst))
	}
}

// session is a value as applications store them, of 500 bytes.
var session = `{"id":"5f2b8e0c-3f4a-4c59-9a53-2f1f0b1f4f5e","cart":[{"sku":"A-1001","count":2},{"sku":"B-2002","count":1}],"seen":["/","/shop","/shop/apples","/cart"],"agent":"` +
	strings.Repeat("Mozilla/5.0 ", 20) + `","user":"joe","expires":1798000000,"csrf":"c29tZSByYW5kb20gdG9rZW4="}`

func BenchmarkAppend(b *testing.B) {
	value, path := []byte(session), Path{"user"}
	b.SetBytes(int64(len(value)))
	var dst []Term
	for b.Loop() {
		dst = path.AppendTerms(dst[:0], value)
	}
}

func BenchmarkStandardLibrary(b *testing.B) {
	value := []byte(session)
	b.SetBytes(int64(len(value)))
	for b.Loop() {
		var v struct{ User string }
		if json.Unmarshal(value, &v) != nil || v.User != "joe" {
			b.Fatal(v)
		}
	}
}

// Whatever comes is read, and taken for JSON if the standard library does.
func FuzzAppend(f *testing.F) {
	for _, s := range []string{session, `{"a":{"b":[1,-2.5e3,"x\ud83d\ude00"]}}`, `"\u12`, "[[[", `{"a":}`, "-", "1.", "1e", "\"\\", "nul", "", `{"a":1e99999999999999999999}`} {
		f.Add([]byte(s), "a.b")
	}
	f.Fuzz(func(t *testing.T, value []byte, field string) {
		if s := (scanner{b: value}); s.find(nil) != json.Valid(value) && bytes.Count(value, []byte("["))+bytes.Count(value, []byte("{")) < MaxDepth {
			t.Errorf("%q is JSON: %v", value, !json.Valid(value))
		}
		if p, err := ParsePath(field); err == nil {
			p.AppendTerms(nil, value)
		}
		all, err := ParseConditions([]string{field, string(value)})
		for i := range all {
			if err == nil {
				all[i].Matches(value)
				all[i].TermRanges()
			}
		}
	})
}
