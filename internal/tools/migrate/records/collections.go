package records

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"unkai/internal/core/rediskey"
)

// In JSON, a Redis hash or sorted set is an object, and a list or set is an array. The field "type" tells them apart.
// If any name or member is not UTF-8, all of them are in base64, and the field is "value_base64".

// member is a member of a Redis collection, or a field of a hash.
type member struct {
	name  []byte
	value []byte  // Of a field
	score float64 // In a sorted set
}

var flagsOfType = map[string]uint32{
	"hash": rediskey.HashFlags, "list": rediskey.ListFlags, "set": rediskey.SetFlags, "zset": rediskey.SortedSetFlags,
}

// decodeMembers returns nil for a string, and for a value that no Redis command can have stored.
func decodeMembers(flags uint32, value []byte) (members []member) {
	if rediskey.IsString(flags) {
		return nil
	}
	c, err := rediskey.DecodeCollection(flags, value)
	for i := 0; err == nil && i < c.Len(); i++ {
		m := member{name: c.Member(i)}
		switch flags {
		case rediskey.HashFlags:
			m.value = c.FieldValue(i)
		case rediskey.SortedSetFlags:
			m.score = c.Score(i)
		}
		members = append(members, m)
	}
	return members
}

// encodeMembers sorts the members of a sorted set.
func encodeMembers(flags uint32, members []member) (value []byte) {
	toScored := func(m member) rediskey.Scored { return rediskey.Scored{Member: m.name, Score: m.score} }
	if flags == rediskey.SortedSetFlags {
		slices.SortFunc(members, func(a, b member) int { return toScored(a).Compare(toScored(b)) })
	}
	for _, m := range members {
		switch flags {
		case rediskey.HashFlags:
			value = rediskey.AppendHash(value, rediskey.Field{Name: m.name, Value: m.value})
		case rediskey.SortedSetFlags:
			value = rediskey.AppendScored(value, toScored(m))
		default:
			value = rediskey.AppendMembers(value, m.name)
		}
	}
	return value
}

// findRepeatedMember returns a name that a type other than a list has twice.
func findRepeatedMember(flags uint32, members []member) (name []byte, found bool) {
	seen := map[string]bool{}
	for i := 0; i < len(members) && flags != rediskey.ListFlags; i++ {
		if seen[string(members[i].name)] {
			return members[i].name, true
		}
		seen[string(members[i].name)] = true
	}
	return nil, false
}

// appendCollection appends the fields "type" and "value". It returns false, and b unchanged, unless a Reader
// would restore the same bytes from them.
func appendCollection(b []byte, flags uint32, value []byte) (_ []byte, ok bool) {
	if rediskey.IsString(flags) {
		return b, false
	}
	members := decodeMembers(flags, value)
	_, isRepeated := findRepeatedMember(flags, members)
	hasNaN := slices.ContainsFunc(members, func(m member) bool { return math.IsNaN(m.score) })
	if len(members) == 0 || isRepeated || hasNaN || !bytes.Equal(encodeMembers(flags, members), value) {
		return b, false
	}
	field, appendOne := "value", appendString
	if slices.ContainsFunc(members, func(m member) bool { return !utf8.Valid(m.name) || !utf8.Valid(m.value) }) {
		field, appendOne = "value_base64", appendBase64
	}
	brackets := "[]"
	if flags == rediskey.HashFlags || flags == rediskey.SortedSetFlags {
		brackets = "{}"
	}
	out := fmt.Appendf(b, `"type":"%s","%s":%c`, rediskey.TypeName(flags), field, brackets[0])
	for _, m := range members {
		out = appendOne(out, m.name)
		switch {
		case flags == rediskey.HashFlags:
			out = appendOne(append(out, ':'), m.value)
		case math.IsInf(m.score, 0): // JSON has no such number
			out = appendString(append(out, ':'), formatScore(m.score))
		case flags == rediskey.SortedSetFlags:
			out = append(append(out, ':'), formatScore(m.score)...)
		}
		out = append(out, ',')
	}
	out[len(out)-1] = brackets[1]
	if len(out)-len(b) > maxContent-1<<20 { // A Reader could reject the line, whose other fields get 1 MiB
		return b, false
	}
	return out, true
}

// formatScore returns a text that Redis accepts. A finite one is also a JSON number.
func formatScore(score float64) []byte {
	switch {
	case math.IsInf(score, 1):
		return []byte("inf")
	case math.IsInf(score, -1):
		return []byte("-inf")
	case math.Abs(score) >= 1e21 || (score != 0 && math.Abs(score) < 1e-6):
		return strconv.AppendFloat(nil, score, 'e', -1, 64)
	}
	return strconv.AppendFloat(nil, score, 'f', -1, 64)
}

func appendBase64(b, data []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(b, '"'), data), '"')
}

// parseCollection encodes the JSON of a hash or collection. The text is valid JSON.
func parseCollection(flags uint32, text []byte, isBase64 bool) ([]byte, error) {
	isObject := flags == rediskey.HashFlags || flags == rediskey.SortedSetFlags
	switch {
	case isObject && text[0] != '{':
		return nil, fmt.Errorf("a %s must be an object", rediskey.TypeName(flags))
	case !isObject && text[0] != '[':
		return nil, fmt.Errorf("a %s must be an array", rediskey.TypeName(flags))
	}
	// parseText and findRepeatedMember report these two faults in the user's terms.
	d := jsontext.NewDecoder(bytes.NewReader(text), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if _, err := d.ReadToken(); err != nil {
		return nil, err
	}
	var members []member
	for d.PeekKind() != ']' && d.PeekKind() != '}' {
		m, err := parseMember(d, flags, isBase64)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	if len(members) == 0 {
		return nil, errors.New("is empty, but Redis has no empty collections: omit the line, or delete the key")
	}
	if name, found := findRepeatedMember(flags, members); found {
		return nil, fmt.Errorf("has the member %.40q twice", name)
	}
	return encodeMembers(flags, members), nil
}

func parseMember(d *jsontext.Decoder, flags uint32, isBase64 bool) (m member, err error) {
	raw, err := d.ReadValue()
	if err != nil {
		return m, err
	}
	m.name, err = parseText(raw, isBase64)
	if err != nil || flags == rediskey.ListFlags || flags == rediskey.SetFlags {
		return m, err
	}
	if raw, err = d.ReadValue(); err != nil {
		return m, err
	}
	if flags == rediskey.HashFlags {
		m.value, err = parseText(raw, isBase64)
		return m, err
	}
	m.score, err = strconv.ParseFloat(strings.Trim(string(raw), `"`), 64)
	if err != nil || math.IsNaN(m.score) {
		return m, fmt.Errorf(`the score %s must be a number, "inf" or "-inf"`, truncateInput(raw))
	}
	return m, nil
}
