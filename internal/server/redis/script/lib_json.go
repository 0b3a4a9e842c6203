package script

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// jsonLibrary is the "cjson" table that Redis offers to scripts. It has cjson's default settings, and
// refuses the functions that change them. A refusal ends the script, and pcall cannot catch it.
var jsonLibrary = newLibrary(map[string]functionBody{
	"decode":                  jsonDecode,
	"decode_invalid_numbers":  refuseCall("cjson.decode_invalid_numbers"),
	"decode_max_depth":        refuseCall("cjson.decode_max_depth"),
	"encode":                  jsonEncode,
	"encode_invalid_numbers":  refuseCall("cjson.encode_invalid_numbers"),
	"encode_keep_buffer":      refuseCall("cjson.encode_keep_buffer"),
	"encode_max_depth":        refuseCall("cjson.encode_max_depth"),
	"encode_number_precision": refuseCall("cjson.encode_number_precision"),
	"encode_sparse_array":     refuseCall("cjson.encode_sparse_array"),
	"new":                     refuseCall("cjson.new"),
}, map[string]value{
	"_NAME":    text("cjson"),
	"_VERSION": text("2.1.0"),
	"null":     jsonNull{},
})

// jsonNull is cjson.null.
type jsonNull struct{}

func (jsonNull) typeName() string { return "userdata" }

func jsonDecode(m *machine, args arguments) {
	source := string(args.text(0))
	const decoderBytes = 1024
	m.chargeMemory(decoderBytes + 6*len(source)) // The decoder's growing buffer and the decoded strings
	if !utf8.ValidString(source) {
		if json.Valid([]byte(source)) {
			refuse("JSON that is not UTF-8") // The decoder would replace the invalid bytes.
		}
		m.fail("invalid JSON: the text is not UTF-8")
	}
	decoder := json.NewDecoder(strings.NewReader(source))
	decoder.UseNumber()
	m.push(m.decodeJSON(decoder, 0))
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		m.fail("invalid JSON: text follows the value")
	}
	if hasLoneSurrogate(source) { // The decoder has replaced it, but cjson fails.
		m.fail("invalid JSON: an escape is half of a UTF-16 surrogate pair")
	}
}

// hasLoneSurrogate reports whether valid JSON escapes a UTF-16 surrogate that is not part of a pair.
func hasLoneSurrogate(source string) bool {
	for {
		start := strings.IndexByte(source, '\\')
		if start < 0 {
			return false
		}
		first := parseCodeUnit(source[start:])
		if !utf16.IsSurrogate(first) {
			source = source[start+2:] // The escaped character may be a backslash
			continue
		}
		second := parseCodeUnit(source[start+codeUnitLen:])
		if utf16.DecodeRune(first, second) == utf8.RuneError {
			return true
		}
		source = source[start+2*codeUnitLen:]
	}
}

const codeUnitLen = len(`\uXXXX`)

// parseCodeUnit returns the value of the \uXXXX escape at the start of s, or 0 if there is none.
func parseCodeUnit(s string) rune {
	if len(s) < codeUnitLen || !strings.HasPrefix(s, `\u`) {
		return 0
	}
	unit, err := strconv.ParseUint(s[2:codeUnitLen], 16, 16)
	if err != nil {
		return 0
	}
	return rune(unit)
}

func (m *machine) readJSONToken(decoder *json.Decoder) json.Token {
	m.chargeInstructions(slowInstructions)
	token, err := decoder.Token()
	if err != nil {
		m.fail("invalid JSON: " + err.Error())
	}
	return token
}

func (m *machine) decodeJSON(decoder *json.Decoder, depth int) value {
	checkNesting(depth)
	switch token := m.readJSONToken(decoder).(type) {
	case bool:
		return boolean(token)
	case string:
		return text(token)
	case json.Number:
		n, _ := m.toNumber(text(token)) // Every JSON number is a Lua number.
		return n
	case json.Delim:
		t := m.newTable()
		for decoder.More() {
			if v := m.decodeJSON(decoder, depth+1); token == '[' {
				t.extend(m, v)
			} else {
				t.set(m, v, m.decodeJSON(decoder, depth+1))
			}
		}
		m.readJSONToken(decoder)
		return t
	}
	return jsonNull{}
}

// jsonEncoder writes JSON in the form that cjson does.
type jsonEncoder struct{ textBuilder }

func jsonEncode(m *machine, args arguments) {
	e := jsonEncoder{textBuilder{m: m}}
	e.encode(args.required(0), 0)
	m.push(e.text())
}

func (e *jsonEncoder) encode(v value, depth int) {
	checkNesting(depth)
	switch v := v.(type) {
	case nil, jsonNull:
		e.write("null")
	case boolean:
		e.write(text(strconv.FormatBool(bool(v))))
	case number:
		if !v.isFinite() {
			e.fail(v, "must not be NaN or Inf")
		}
		s, _ := e.m.toText(v)
		e.write(s)
	case text:
		e.writeQuoted(v, &jsonEscapes)
	case *table:
		if length := e.measureArray(v); length > 0 {
			e.encodeArray(v, length, depth+1)
		} else {
			e.encodeObject(v, depth+1)
		}
	default:
		e.fail(v, "type not supported")
	}
}

func (e *jsonEncoder) fail(v value, reason string) {
	e.m.fail("Cannot serialise " + typeOf(v) + ": " + reason)
}

// measureArray returns the highest key if all keys are positive integers, and otherwise 0.
func (e *jsonEncoder) measureArray(t *table) (length int) {
	count := 0
	for key := range t.all(e.m) {
		i := arrayIndex(key)
		if i == math.MaxInt {
			return 0
		}
		length = max(length, i+1)
		count++
	}
	// These are cjson's default thresholds for a sparse array.
	if length > max(10, 2*count) {
		e.fail(t, "excessively sparse array")
	}
	return length
}

func (e *jsonEncoder) encodeArray(t *table, length, depth int) {
	e.write("[")
	for i := range length {
		if i > 0 {
			e.write(",")
		}
		e.encode(t.get(e.m, number(i+1)), depth)
	}
	e.write("]")
}

func (e *jsonEncoder) encodeObject(t *table, depth int) {
	e.write("{")
	var separator text
	for key, v := range t.all(e.m) {
		name, ok := e.m.toText(key)
		if !ok {
			e.fail(key, "table key must be a number or string")
		}
		e.write(separator)
		e.writeQuoted(name, &jsonEscapes)
		e.write(":")
		e.encode(v, depth)
		separator = ","
	}
	e.write("}")
}

var jsonEscapes = func() (escapes [256]text) {
	for c := range escapes {
		if i := strings.IndexByte("\"\\/\b\f\n\r\t", byte(c)); i >= 0 {
			escapes[c] = text(`\` + `"\/bfnrt`[i:i+1])
		} else if c < ' ' || c == 0x7f {
			escapes[c] = text(fmt.Sprintf(`\u%04x`, c))
		}
	}
	return escapes
}()
