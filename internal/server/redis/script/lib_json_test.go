package script

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

// convertDecoded returns what encoding/json would have decoded, except that an empty table is nil.
func convertDecoded(v value) any {
	switch v.kind() {
	case kindBoolean:
		return isTrue(v)
	case kindNumber:
		return float64(v.number())
	case kindText:
		return string(v.text())
	case kindTable:
		var elements []any
		for _, element := range v.table().array {
			elements = append(elements, convertDecoded(element))
		}
		fields := map[string]any{}
		for _, e := range v.table().entries {
			fields[string(e.key.text())] = convertDecoded(v.table().getField(e.key.text()))
		}
		if len(fields) > 0 {
			return fields
		}
		return elements
	}
	return nil
}

// mergeEmpty replaces empty arrays and objects with a nil slice, because Lua does not distinguish them.
func mergeEmpty(v any) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = mergeEmpty(v[i])
		}
		if len(v) == 0 {
			return []any(nil)
		}
	case map[string]any:
		for key := range v {
			v[key] = mergeEmpty(v[key])
		}
		if len(v) == 0 {
			return []any(nil)
		}
	}
	return v
}

// FuzzJSON compares cjson.decode with encoding/json.
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{
		` {"a" : [1, -2.5e+3, 0.1, -0, null, true, false, {}, [ ]], "a\n\u00e9\ud83d\ude00\/": "é", "":1, "":2} `,
		`{"a":1,"b":2,"c":3,"d":4,"e":5,"f":6,"g":7,"h":8,"i":9,"j":10,"a":11}`,
		``, `[1,]`, `[,1]`, `[1 2]`, `{"a":1,}`, `{"a" 1}`, `{1:1}`, `[1}`,
		`01`, `1.`, `.5`, `-`, `+1`, `1e`, `tru`, `nullx`,
		`"a`, "\"\n\"", `"\x"`, `"\u12"`, `"\u+123"`, `"\u1_23"`, `"\`, "1\x00", "\f1", `"\ud800\u0041"`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, source string) {
		brackets := strings.Count(source, "[") + strings.Count(source, "{")
		if len(source) > 10_000 || !utf8.ValidString(source) || brackets > maxNesting {
			t.Skip()
		}
		m := &machine{meter: newBudget().admit(testMemory)}
		var got value
		ok := m.try(func() { got = m.callForValue(jsonLibrary.getField("decode"), text(source).toValue()) })
		isValid := json.Valid([]byte(source))
		if isValid && strings.HasSuffix(string(m.thrown.text()), "surrogate pair") {
			return
		}
		if ok != isValid {
			t.Fatalf("%q: decoded %v, valid %v; error %q", source, ok, isValid, m.thrown.text())
		}
		var want any
		if err := json.Unmarshal([]byte(source), &want); err != nil {
			return // The text is invalid, or a number is out of range
		}
		if !reflect.DeepEqual(convertDecoded(got), mergeEmpty(want)) {
			t.Errorf("%q: got %#v, want %#v", source, convertDecoded(got), want)
		}
	})
}
