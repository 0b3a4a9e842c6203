package keycmd

import (
	"strconv"
	"strings"

	"unkai/internal/base/humanize"
	"unkai/internal/core/rediskey"
)

// Unkai stores a Redis hash or collection (a list, set or sorted set) as one encoded value. This file decodes
// such a value, so that 'unkai get' can print its members.

// memberOutput is a member of a Redis collection, or a field of a hash.
type memberOutput struct {
	Field       *string `json:"field,omitempty"`
	FieldBase64 []byte  `json:"field_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
	// Score is a string, because JSON has no infinity.
	Score string `json:"score,omitempty"`

	line string // The member in the text output
}

func newMemberOutput(value []byte) memberOutput {
	m := memberOutput{line: humanize.Printable(string(value))}
	m.Value, m.ValueBase64 = splitTextOrBinary(value)
	return m
}

// decodeMembers returns nil unless a value is a valid Redis hash or collection. The client flags of the
// value name its type.
func decodeMembers(flags uint32, value []byte) (members []memberOutput) {
	if rediskey.IsString(flags) {
		return nil
	}
	c, err := rediskey.DecodeCollection(flags, value)
	for i := 0; err == nil && i < c.Len(); i++ {
		m := newMemberOutput(c.Member(i))
		switch flags {
		case rediskey.HashFlags:
			m = newMemberOutput(c.FieldValue(i))
			m.Field, m.FieldBase64 = splitTextOrBinary(c.Member(i))
			m.line = humanize.Printable(string(c.Member(i))) + "\t" + m.line
		case rediskey.SortedSetFlags:
			m.Score = strconv.FormatFloat(c.Score(i), 'f', -1, 64)
			m.line = m.Score + "\t" + m.line
		}
		members = append(members, m)
	}
	return members
}

func formatMembers(members []memberOutput) string {
	var b strings.Builder
	for _, m := range members {
		b.WriteString(m.line + "\n")
	}
	return b.String()
}
