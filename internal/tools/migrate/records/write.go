package records

import (
	"strconv"
	"time"
	"unicode/utf8"

	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/core/terms"
)

// maxExpiry is the end of the year 9999, the last time that RFC 3339 can express.
const maxExpiry = 253402300799999

// AppendJSON appends a record as one line of JSON.
//
// The field "siblings" holds the conflicting values of an always-writable key. The field "terms" holds the
// secondary index terms that a client supplied, which a Record stores in front of the value.
func AppendJSON(b []byte, r *Record) []byte {
	b = appendText(append(b, '{'), "key", r.Key)
	b = appendItem(append(b, ','), &r.Item)
	for i := range r.Siblings {
		if i == 0 {
			b = append(b, `,"siblings":[`...)
		} else {
			b = append(b, ',')
		}
		b = append(appendItem(append(b, '{'), &r.Siblings[i]), '}')
	}
	if len(r.Siblings) > 0 {
		b = append(b, ']')
	}
	if r.CAS != 0 { // In quotes, because jq and JavaScript would round the number
		b = append(strconv.AppendUint(append(b, `,"cas":"`...), r.CAS, 10), '"')
	}
	if r.CAS != 0 && r.ReadExpiry != 0 {
		b = appendTime(append(b, `,"cas_expires":`...), r.ReadExpiry)
	}
	return append(b, "}\n"...)
}

func appendItem(b []byte, it *kv.Item) []byte {
	// Of also detects the empty placeholder that 'mg KEY N30' creates, but the source of a record leaves those out.
	v, _ := observable.Of(it)
	explicitTerms, value := terms.SplitRawValue(v.Raw)
	b, isCollection := appendCollection(b, v.Flags, value)
	if !isCollection {
		b = appendText(b, "value", value)
	}
	if len(explicitTerms) > 0 {
		b = appendText(append(b, ','), "terms", explicitTerms)
	}
	if v.Flags != 0 && !isCollection {
		b = strconv.AppendUint(append(b, `,"flags":`...), uint64(v.Flags), 10)
	}
	if v.Expiry != 0 {
		b = appendTime(append(b, `,"expires":`...), v.Expiry)
	}
	if v.Stale {
		b = append(b, `,"stale":true`...)
	}
	return b
}

func appendTime(b []byte, millis int64) []byte {
	t := time.UnixMilli(min(millis, maxExpiry)).UTC()
	return append(t.AppendFormat(append(b, '"'), "2006-01-02T15:04:05.999Z07:00"), '"')
}

// appendText appends a string field. If text is not UTF-8, it is encoded in base64 and the field
// name gets the suffix _base64.
func appendText(b []byte, name string, text []byte) []byte {
	b = append(append(b, '"'), name...)
	if !utf8.Valid(text) {
		return appendBase64(append(b, `_base64":`...), text)
	}
	return appendString(append(b, `":`...), text)
}

// appendString appends UTF-8 text as a JSON string. With jsontext.AppendQuote and api.EscapeControls instead, an export
// of short values takes about 40 % more CPU time.
func appendString(b, text []byte) []byte {
	b = append(b, '"')
	from := 0 // The start of the text that is not yet appended
	for i, c := range text {
		// Escape C1 control characters (U+0080 to U+009F) too, because terminals interpret them.
		isC1 := c >= 0x80 && c < 0xa0 && text[i-1] == 0xc2
		isControl := c < ' ' || c == 0x7f || isC1
		if !isControl && c != '"' && c != '\\' {
			continue
		}
		if isC1 {
			b = append(b, text[from:i-1]...)
		} else {
			b = append(b, text[from:i]...)
		}
		from = i + 1
		switch c {
		case '"', '\\':
			b = append(b, '\\', c)
		case '\n':
			b = append(b, `\n`...)
		case '\r':
			b = append(b, `\r`...)
		case '\t':
			b = append(b, `\t`...)
		default:
			const hex = "0123456789abcdef"
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(append(b, text[from:]...), '"')
}
