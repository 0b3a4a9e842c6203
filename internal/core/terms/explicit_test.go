package terms

import (
	"slices"
	"strings"
	"testing"
)

func makeRawValue(t *testing.T, value string, lines ...string) []byte {
	t.Helper()
	explicit, err := ParseExplicit(lines)
	if err != nil {
		t.Fatalf("%q: %v", lines, err)
	}
	return append(AppendExplicit(nil, explicit), value...)
}

func TestExplicitTermsMatchConditions(t *testing.T) {
	lines := []string{`user=joe,  article=17,article = 18 , paid=true,`, ` city="Paris, \"Texas\"", name=João da Silva`, "", `q=a=b, address.zip="0042", half=1.50, .=itself, none=`}
	for condition, want := range map[string]bool{
		"user=joe": true, "user=ann": false, "article=17": true, "article=18": true, "article>17": true, "article>18": false,
		"paid=true": true, `city=Paris, "Texas"`: true, "name=João da Silva": true, "q=a=b": true, "address.zip=0042": true,
		"address.zip=42": false, "address=0042": false, "add=1": false, "half=1.5": true, ".=itself": true, "none=": true,
		`article="17"`: false, `paid="true"`: false, "color=red": true, "color=blue": false,
	} {
		conditions, err := ParseConditions([]string{condition})
		if err != nil {
			t.Fatal(err)
		}
		c, value := &conditions[0], makeRawValue(t, `{"color":"red"}`, lines...)
		if got := c.Matches(value); got != want {
			t.Errorf("%s: %v", condition, got)
		}
		found := slices.ContainsFunc(c.path.AppendTerms(nil, value), func(v Term) bool {
			return slices.ContainsFunc(c.TermRanges(), func(r Range) bool {
				return slices.Compare(r.First[:], v[:]) <= 0 && slices.Compare(v[:], r.Last[:]) <= 0
			})
		})
		if want && !found {
			t.Errorf("%s matches, but no term is in its ranges", condition)
		}
	}
}

func TestInvalidExplicitTerms(t *testing.T) {
	for line, want := range map[string]string{
		"joe": "use FIELD=VALUE", "user=joe, ann": "quote a value", `user="joe`: "close the quotes", `user="joe" b`: "after the closing quote",
		"=joe": "a field is required", "user>=joe": "invalid field name", "a b=1": "spaces", "city=S\xe3o Paulo": `S\u00e3o`, "a=b\nc": "control",
		"a=" + strings.Repeat("x", MaxExplicitLen): "too long", strings.Repeat("a=1,", MaxTerms+1): "too many",
	} {
		if explicit, err := ParseExplicit([]string{line}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.50q: %q, %v", line, explicit, err)
		}
	}
}

func TestSplitRawValue(t *testing.T) {
	nested := string(makeRawValue(t, "inner", "a=1"))
	for _, value := range []string{"", "x", nested, nested[:headerLen], nested[:headerLen-1]} {
		if explicit, got := SplitRawValue(makeRawValue(t, value, "user=joe")); string(explicit) != "user=joe" || string(got) != value {
			t.Errorf("%q was split into %q, %q", value, explicit, got)
		}
	}
	if explicit, got := SplitRawValue([]byte(nested[:headerLen+1])); explicit != nil || string(got) != nested[:headerLen+1] {
		t.Errorf("truncated terms were split into %q %q", explicit, got)
	}
}

func FuzzGiven(f *testing.F) {
	f.Add(`user=joe, city="Paris, Texas", n=17`, "user")
	f.Fuzz(func(t *testing.T, line, field string) {
		explicit, err := ParseExplicit([]string{line})
		if err != nil {
			return
		}
		if again, err := ParseExplicit([]string{string(explicit)}); err != nil || string(again) != string(explicit) {
			t.Errorf("%q is read as %q, and that as %q, %v", line, explicit, again, err)
		}
		if p, err := ParsePath(field); err == nil {
			p.AppendTerms(nil, AppendExplicit(nil, explicit))
		}
	})
}
