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

// referenceScalars returns the formatted scalars at path, as encoding/json finds them.
func referenceScalars(text []byte, path Path) (out []string) {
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
				out = append(out, formatScalar(v))
			}
		}
	}
	walk(v, path)
	slices.Sort(out)
	return out
}

func formatScalar(v any) string {
	if n, ok := v.(json.Number); ok {
		r, _ := new(big.Rat).SetString(string(n))
		return "number " + r.RatString()
	}
	return fmt.Sprintf("%T %v", v, v)
}

// scannedScalars is like referenceScalars but uses this package's scanner.
func scannedScalars(text []byte, path Path) (out []string) {
	for _, f := range rawMatches(text, path) {
		s := parseScalar(f, nil)
		switch s.kind {
		case kindFalse, kindTrue:
			out = append(out, fmt.Sprintf("bool %v", s.kind == kindTrue))
		case kindString:
			out = append(out, "string "+string(s.text))
		default:
			out = append(out, "number "+s.toRat().RatString())
		}
	}
	slices.Sort(out)
	return out
}

func rawMatches(text []byte, path Path) (out [][]byte) {
	s := scanner{src: text, maxMatches: len(text)}
	if s.findMatches(path) {
		for i := range s.numMatches {
			out = append(out, s.matchAt(i))
		}
	}
	return out
}

func (s *scalar) toRat() *big.Rat {
	if s.kind == kindZero {
		return new(big.Rat)
	}
	r, ok := new(big.Rat).SetString(fmt.Sprintf("0.%se%d", s.text, s.exp))
	if !ok {
		panic(fmt.Sprintf("0.%se%d", s.text, s.exp))
	}
	if s.kind == kindNegative {
		r.Neg(r)
	}
	return r
}

// jsonGenerator produces random JSON with recurring keys and similar scalars.
type jsonGenerator struct {
	*rand.Rand
	b bytes.Buffer
}

func (gen *jsonGenerator) pickOne(choices ...string) string { return choices[gen.IntN(len(choices))] }

func (gen *jsonGenerator) randomNumber() string {
	n := gen.pickOne("", "-") + gen.pickOne("0", "1", "12", "100", "9007199254740993", "18446744073709551615", "3")
	return n + gen.pickOne("", "", ".0", ".5", ".50", ".25", ".001") + gen.pickOne("", "", "e0", "E+2", "e-2", "e10")
}

func (gen *jsonGenerator) randomString() string {
	return `"` + gen.pickOne("", "a", "ab", `\u0061b`, `a\n`, `\"`, "é", `\u00e9`, `\ud83d\ude00`, `\ud83d`, "a long text of which the end", "a long text of which the beginning", "12", `\\`, "\x7f") + `"`
}

func (gen *jsonGenerator) writeSpace() { gen.b.WriteString(gen.pickOne("", "", "", " ", "\n\t ")) }

func (gen *jsonGenerator) writeValue(depth int) {
	gen.writeSpace()
	defer gen.writeSpace()
	switch n := gen.IntN(8); {
	case n < 2:
		gen.b.WriteString(gen.randomNumber())
	case n < 4 || depth == 0:
		gen.b.WriteString(gen.randomString())
	case n == 4:
		gen.b.WriteString(gen.pickOne("true", "false", "null"))
	case n == 5:
		gen.b.WriteByte('[')
		for i := range gen.IntN(4) {
			if i > 0 {
				gen.b.WriteByte(',')
			}
			gen.writeValue(depth - 1)
		}
		gen.b.WriteByte(']')
	default:
		gen.b.WriteByte('{')
		keys := []string{`"a"`, `"b"`, `"\u0063"`, `"a.b"`, `"ab"`}
		gen.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		for i, key := range keys[:gen.IntN(len(keys))] {
			if i > 0 {
				gen.b.WriteByte(',')
			}
			gen.writeSpace()
			gen.b.WriteString(key)
			gen.writeSpace()
			gen.b.WriteByte(':')
			gen.writeValue(depth - 1)
		}
		gen.b.WriteByte('}')
	}
}

var paths = []Path{{}, {"a"}, {"a", "b"}, {"c"}, {"b", "a", "c"}}

// The inputs include corrupted JSON.
func TestScannerMatchesStandardLibrary(t *testing.T) {
	gen := jsonGenerator{Rand: rand.New(rand.NewPCG(1, 2))}
	total := 0
	for range 3_000 {
		gen.b.Reset()
		gen.writeValue(4)
		text := gen.b.Bytes()
		if gen.IntN(3) == 0 {
			const wrong = "{}[],:\"\\0-. t\x01"
			text[gen.IntN(len(text))] = wrong[gen.IntN(len(wrong))]
		}
		if !utf8.Valid(text) { // encoding/json replaces invalid bytes
			continue
		}
		for _, p := range paths {
			want, got := referenceScalars(text, p), scannedScalars(text, p)
			if !slices.Equal(want, got) && !mayRepeatKey(text) {
				t.Fatalf("%q at %q: got %q, want %q", text, p, got, want)
			}
			total += len(want)
		}
	}
	if total < 1_000 {
		t.Errorf("only %d scalars were found", total)
	}
}

// mayRepeatKey reports whether an object may have a duplicate key. encoding/json keeps only the
// last.
func mayRepeatKey(text []byte) bool {
	for _, key := range []string{`"a"`, `"b"`, `c"`, `63"`, `"ab"`, `""`, `"a.b"`} {
		if bytes.Count(text, []byte(key)) > 1 {
			return true
		}
	}
	return false
}

// typeRank returns the sort position of a scalar's type.
func typeRank(s string) int {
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

func (gen *jsonGenerator) randomScalar() string {
	switch gen.IntN(5) {
	case 0:
		return gen.pickOne("true", "false")
	case 1, 2:
		return gen.randomString()
	}
	return gen.randomNumber()
}

// referenceCompare returns the expected order of two scalars.
func referenceCompare(a, b string) int {
	x, y := parseScalar([]byte(a), nil), parseScalar([]byte(b), nil)
	switch g := typeRank(a); {
	case g != typeRank(b):
		return cmp.Compare(g, typeRank(b))
	case g == 2:
		return x.toRat().Cmp(y.toRat())
	default:
		return bytes.Compare(x.text, y.text)
	}
}

// The first 16 bytes of terms sort like the scalars, and only equal scalars have equal terms.
func TestTermsPreserveScalarOrder(t *testing.T) {
	gen := jsonGenerator{Rand: rand.New(rand.NewPCG(3, 4))}
	for range 10_000 {
		a, b := gen.randomScalar(), gen.randomScalar()
		x, y := parseScalar([]byte(a), nil), parseScalar([]byte(b), nil)
		want := referenceCompare(a, b)
		if got := x.compare(&y); got != want {
			t.Fatalf("%s and %s compare as %d, want %d", a, b, got, want)
		}
		v, w := x.toTerm(), y.toTerm()
		if c := bytes.Compare(v[:prefixLen], w[:prefixLen]); c != 0 && c != want {
			t.Fatalf("the terms of %s and %s compare as %d, want %d", a, b, c, want)
		}
		if (v == w) != (want == 0) {
			t.Fatalf("%s and %s have the terms %x and %x", a, b, v, w)
		}
	}
}

func TestExtremeExponentsKeepOrder(t *testing.T) {
	order := []string{"-2e9999999999", "-9e2147483646", "-9e2147483645", "-1", "-9e-2147483648", "-1e-9999999999", "0", "1e-9999999999", "9e-2147483648", "1", "9e2147483645", "9e2147483646", "2e9999999999"}
	for i := range order[1:] {
		a, b := parseScalar([]byte(order[i]), nil), parseScalar([]byte(order[i+1]), nil)
		v, w := a.toTerm(), b.toTerm()
		if a.compare(&b) > 0 || bytes.Compare(v[:], w[:]) > 0 {
			t.Errorf("%s is more than %s: %d, %x %x", order[i], order[i+1], a.compare(&b), v, w)
		}
	}
}

// Matches agrees with a reference, and every matching value has a term in TermRanges.
func TestConditionsMatchReference(t *testing.T) {
	gen := jsonGenerator{Rand: rand.New(rand.NewPCG(5, 6))}
	hits := 0
	for range 5_000 {
		op, operand := gen.pickOne("=", "=", ">", ">=", "<", "<="), gen.randomScalar()
		if operand[0] == 't' || operand[0] == 'f' {
			op = "="
		}
		field := gen.pickOne(".", "a", ".a")
		conditions, err := ParseConditions([]string{field + op + operand})
		if err != nil {
			t.Fatal(err)
		}
		gen.b.Reset()
		gen.writeValue(2)
		value, c := gen.b.Bytes(), &conditions[0]
		path, _ := ParsePath(c.Field)
		want := slices.ContainsFunc(rawMatches(value, path), func(f []byte) bool {
			s := string(f)
			order := referenceCompare(s, operand)
			switch op {
			case "=":
				return order == 0 || s[0] == '"' && operand[0] != '"' && s == `"`+operand+`"`
			case "<", "<=":
				return typeRank(s) == typeRank(operand) && (order < 0 || order == 0 && op == "<=")
			}
			return typeRank(s) == typeRank(operand) && (order > 0 || order == 0 && op == ">=")
		})
		if got := c.Matches(value); got != want {
			t.Fatalf("%s matches %s%s%s: got %v, want %v", value, field, op, operand, got, want)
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
			t.Fatalf("%s matches %s%s%s, but no term is in its ranges", value, field, op, operand)
		}
	}
	if hits < 100 {
		t.Errorf("only %d values matched their condition", hits)
	}
}

func TestCombinedConditions(t *testing.T) {
	for _, c := range []struct {
		value string
		query string
		want  bool
	}{
		{`{"age":18}`, "age>=18 age<65", true},
		{`{"age":65}`, "age>=18 age<65", false},
		{`{"age":65}`, "age<65 age<=65", false},
		{`{"age":[17,70]}`, "age>=18 age<65", false}, // a single number must satisfy both bounds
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
		conditions, err := ParseConditions(strings.Fields(c.query))
		if err != nil {
			t.Fatal(err)
		}
		got := !slices.ContainsFunc(conditions, func(cond Condition) bool { return !cond.Matches([]byte(c.value)) })
		if got != c.want {
			t.Errorf("%s matches %s: got %v", c.value, c.query, got)
		}
	}
}

func TestInvalidConditions(t *testing.T) {
	for _, text := range []string{"", "user", "=joe", "a..b=1", "age>", "age>=", "on>true", "a b=1", strings.Repeat("a", 300) + "=1"} {
		if _, err := ParseConditions([]string{text}); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
	if _, err := ParseConditions(slices.Repeat([]string{"a=1"}, MaxConditions+1)); err == nil {
		t.Error("more than MaxConditions conditions were accepted")
	}
}

// A backslash is an escape in a JSON key, but an ordinary character in a field name.
func TestFieldNameWithBackslash(t *testing.T) {
	path := Path{`dir\name`}
	for _, text := range []string{`{"dir\name":1}`, `{"dir\\name":2}`, `{"dir\u005cname":3}`} {
		got, want := scannedScalars([]byte(text), path), referenceScalars([]byte(text), path)
		if !slices.Equal(got, want) {
			t.Errorf("%s has the values %q, want %q", text, got, want)
		}
	}
}

// .NET and PowerShell write a byte order mark before JSON.
func TestByteOrderMarkIsSkipped(t *testing.T) {
	conditions, err := ParseConditions([]string{"user=joe"})
	if err != nil {
		t.Fatal(err)
	}
	for _, spaces := range []int{0, maxParsedLen} {
		plain := []byte(`{"user":"joe"}` + strings.Repeat(" ", spaces))
		marked := append([]byte("\ufeff"), plain...)
		got, want := conditions[0].path.AppendTerms(nil, marked), conditions[0].path.AppendTerms(nil, plain)
		if len(want) != 1 || !slices.Equal(got, want) || !conditions[0].Matches(marked) {
			t.Errorf("%d bytes have the terms %x, want %x; they match: %v", len(marked), got, want, conditions[0].Matches(marked))
		}
	}
}

func TestLargeValuesGetOverflowTerm(t *testing.T) {
	list := func(n int) []byte { return []byte("[" + strings.Repeat("7,", n-1) + "7]") }
	if n := len(Path{}.AppendTerms(nil, list(MaxTerms))); n != MaxTerms {
		t.Errorf("%d terms", n)
	}
	if got := (Path{}).AppendTerms(nil, list(MaxTerms+1)); !slices.Equal(got, []Term{OverflowTerm}) {
		t.Errorf("%x", got)
	}
	long := `{"user":"joe","text":"` + strings.Repeat("a", maxParsedLen) + `"}`
	if got := (Path{"user"}).AppendTerms(nil, []byte(long)); !slices.Equal(got, []Term{OverflowTerm}) {
		t.Errorf("a long value: %x", got)
	}
	for _, long := range []string{`"` + strings.Repeat("a", maxParsedLen) + `"`, strings.Repeat("1", maxParsedLen+1), " true" + strings.Repeat(" ", maxParsedLen)} {
		if got := (Path{}).AppendTerms(nil, []byte(long)); !slices.Equal(got, []Term{OverflowTerm}) {
			t.Errorf("a long value %.5s…: %x", long, got)
		}
		if got := (Path{"user"}).AppendTerms(nil, []byte(long)); got != nil {
			t.Errorf("a long value %.5s…, which has no fields: %x", long, got)
		}
	}
	if got := (Path{"user"}).AppendTerms(nil, make([]byte, maxParsedLen+1)); got != nil {
		t.Errorf("a long value that is not JSON: %x", got)
	}
}

func TestAppendAllocatesNothing(t *testing.T) {
	value, path := []byte(session), Path{"user"}
	dst := make([]Term, 0, 4)
	if n := testing.AllocsPerRun(100, func() { dst = path.AppendTerms(dst[:0], value) }); n != 0 || len(dst) != 1 {
		t.Errorf("%v allocations for %d terms", n, len(dst))
	}
}

// session is a typical application value of about 500 bytes.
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

// FuzzAppend checks that no input panics and that the scanner accepts what encoding/json accepts.
func FuzzAppend(f *testing.F) {
	for _, s := range []string{session, `{"a":{"b":[1,-2.5e3,"x\ud83d\ude00"]}}`, `"\u12`, "[[[", `{"a":}`, "-", "1.", "1e", "\"\\", "nul", "", `{"a":1e99999999999999999999}`} {
		f.Add([]byte(s), "a.b")
	}
	f.Fuzz(func(t *testing.T, value []byte, field string) {
		if s := (scanner{src: value}); s.findMatches(nil) != json.Valid(value) && bytes.Count(value, []byte("["))+bytes.Count(value, []byte("{")) < MaxDepth {
			t.Errorf("%q is JSON: %v", value, !json.Valid(value))
		}
		if p, err := ParsePath(field); err == nil {
			p.AppendTerms(nil, value)
		}
		conditions, err := ParseConditions([]string{field, string(value)})
		for i := range conditions {
			if err == nil {
				conditions[i].Matches(value)
				conditions[i].TermRanges()
			}
		}
	})
}
