package script

import (
	"fmt"
	"math"
	"strconv"
	"strings"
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
	"_NAME":    text("cjson").toValue(),
	"_VERSION": text("2.1.0").toValue(),
	"null":     jsonNull,
})

// jsonEncoder writes JSON in the form that cjson does.
type jsonEncoder struct{ textBuilder }

func jsonEncode(m *machine, args arguments) {
	e := jsonEncoder{textBuilder{m: m}}
	e.encode(args.required(0), 0)
	m.push(e.text().toValue())
}

func (e *jsonEncoder) encode(v value, depth int) {
	checkNesting(depth)
	switch v.kind() {
	case kindNil, kindJSONNull:
		e.write("null")
	case kindBoolean:
		e.write(text(strconv.FormatBool(isTrue(v))))
	case kindNumber:
		if !v.number().isFinite() {
			e.fail(v, "must not be NaN or Inf")
		}
		e.writeNumber(v.number())
	case kindText:
		e.writeQuoted(v.text(), &jsonEscapes)
	case kindTable:
		t := v.table()
		if length := e.measureArray(t); length > 0 {
			e.encodeArray(t, length, depth+1)
		} else {
			e.encodeObject(t, depth+1)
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
		e.fail(t.toValue(), "excessively sparse array")
	}
	return length
}

func (e *jsonEncoder) encodeArray(t *table, length, depth int) {
	e.writeByte('[')
	for i := range length {
		if i > 0 {
			e.writeByte(',')
		}
		e.encode(t.get(e.m, number(i+1).toValue()), depth)
	}
	e.writeByte(']')
}

func (e *jsonEncoder) encodeObject(t *table, depth int) {
	e.writeByte('{')
	isFirst := true
	for key, v := range t.all(e.m) {
		name, ok := e.m.toText(key)
		if !ok {
			e.fail(key, "table key must be a number or string")
		}
		if !isFirst {
			e.writeByte(',')
		}
		e.writeQuoted(name, &jsonEscapes)
		e.writeByte(':')
		e.encode(v, depth)
		isFirst = false
	}
	e.writeByte('}')
}

var jsonEscapes = func() (escapes [256]text) {
	for c := range escapes {
		if i := strings.IndexByte(jsonEscaped, byte(c)); i >= 0 {
			escapes[c] = text(`\` + jsonEscapeLetters[i:i+1])
		} else if c < ' ' || c == 0x7f {
			escapes[c] = text(fmt.Sprintf(`\u%04x`, c))
		}
	}
	return escapes
}()
