package script

import "strings"

// textBuilder builds a string of unknown length within the memory limit.
type textBuilder struct {
	m       *machine
	builder strings.Builder
}

// reserve charges for one write, and makes space for its bytes.
func (b *textBuilder) reserve(bytes int) {
	b.m.chargeInstructions(1)
	if b.builder.Len()+bytes > b.builder.Cap() {
		const minGrowth = 16
		bytes = max(bytes, minGrowth)
		b.m.chargeMemory(2*b.builder.Cap() + bytes) // The capacity that Grow chooses
		b.builder.Grow(bytes)
	}
}

func (b *textBuilder) write(s text) {
	b.reserve(len(s))
	b.builder.WriteString(string(s))
}

func (b *textBuilder) writeByte(c byte) {
	b.reserve(1)
	b.builder.WriteByte(c)
}

func (b *textBuilder) writeNumber(n number) {
	var scratch [maxNumberLen]byte
	digits := b.m.appendNumber(scratch[:0], n)
	b.reserve(len(digits))
	b.builder.Write(digits)
}

func (b *textBuilder) writeQuoted(s text, escapes *[256]text) {
	b.reserve(len(s) + len(`""`))
	b.builder.WriteByte('"')
	copied := 0
	for i := range len(s) {
		if escape := escapes[s[i]]; escape != "" {
			b.reserve(len(s) - copied + len(escape)) // Covers the rest of s and the closing quote
			b.builder.WriteString(string(s[copied:i]))
			b.builder.WriteString(string(escape))
			copied = i + 1
		}
	}
	b.builder.WriteString(string(s[copied:]))
	b.builder.WriteByte('"')
}

func (b *textBuilder) text() text { return text(b.builder.String()) }
