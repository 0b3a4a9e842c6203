package script

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"
	"strings"
)

// structLibrary is the "struct" table that Redis offers to scripts. It converts between Lua values and
// binary data, as a format string describes.
var structLibrary = newLibrary(map[string]functionBody{
	"pack":   structPack,
	"size":   structSize,
	"unpack": structUnpack,
}, nil)

// maxIntegerBytes is the widest integer that a format may name, as in Redis's struct library.
const maxIntegerBytes = 32

// structSizes holds the default size of each option, as on x86-64. x is a byte of padding, c a string of fixed length,
// and s a string that ends with a zero byte. f and d are floats, and the others integers, signed if in lower case.
var structSizes = map[byte]int{
	'x': 1,
	'c': 1,
	's': 0,
	'b': 1,
	'B': 1,
	'h': 2,
	'H': 2,
	'i': 4,
	'I': 4,
	'l': 8,
	'L': 8,
	'T': 8,
	'f': 4,
	'd': 8,
}

// binaryField describes the encoding of one value.
type binaryField struct {
	option      byte // As in a format of struct.pack
	size        int  // 0 for a string of variable length
	alignment   int
	isBigEndian bool
}

// parseFields iterates over the fields of the format in the first argument.
func parseFields(args arguments) iter.Seq[binaryField] {
	format := args.text(0)
	args.m.chargeInstructions(len(format))
	cutNumber := func(fallback int) int {
		if format == "" || !isDigit(format[0]) {
			return fallback
		}
		var n int64
		for ; format != "" && isDigit(format[0]); format = format[1:] {
			n = 10*n + int64(format[0]-'0')
			if n > math.MaxInt32 {
				args.m.fail("integral size overflow")
			}
		}
		return int(n)
	}
	return func(yield func(binaryField) bool) {
		for f := (binaryField{alignment: 1}); format != ""; {
			f.option, format = format[0], format[1:]
			var isField bool
			f.size, isField = structSizes[f.option]
			switch f.option {
			case '<', '>':
				f.isBigEndian = f.option == '>'
			case '!':
				f.alignment = cutNumber(8)
				if bits.OnesCount(uint(f.alignment)) != 1 {
					args.m.fail(fmt.Sprintf("alignment %d is not a power of 2", f.alignment))
				}
			case 'c', 'i', 'I':
				f.size = cutNumber(f.size)
				if f.option != 'c' && f.size > maxIntegerBytes {
					args.m.fail(fmt.Sprintf("integral size %d is larger than limit of %d", f.size, maxIntegerBytes))
				}
			default:
				if !isField && f.option != ' ' {
					args.fail(0, fmt.Sprintf("invalid format option '%c'", f.option))
				}
			}
			if isField && !yield(f) {
				return
			}
		}
	}
}

func (f binaryField) measurePadding(offset int) int {
	if f.size == 0 || f.option == 'c' {
		return 0
	}
	unit := min(f.size, f.alignment)
	return (unit - offset&(unit-1)) & (unit - 1)
}

func (f binaryField) encodeNumber(n number) text {
	x := uint64(n.truncate())
	switch {
	case f.option == 'f':
		x = uint64(math.Float32bits(float32(n)))
	case f.option == 'd':
		x = math.Float64bits(float64(n))
	case n >= 1<<63 && n < 1<<64:
		x = uint64(n)
	}
	var b [maxIntegerBytes]byte
	binary.LittleEndian.PutUint64(b[:], x)
	if f.isBigEndian {
		slices.Reverse(b[:f.size])
	}
	return text(b[:f.size])
}

func (f binaryField) decodeNumber(data text) number {
	var b [maxIntegerBytes]byte
	copy(b[:], data[:f.size])
	if f.isBigEndian {
		slices.Reverse(b[:f.size])
	}
	x := binary.LittleEndian.Uint64(b[:])
	switch {
	case f.option == 'f':
		return number(math.Float32frombits(uint32(x)))
	case f.option == 'd':
		return number(math.Float64frombits(x))
	case isLower(f.option): // A signed integer, whose sign the shifts extend
		unused := 64 - 8*min(f.size, 8)
		return number(int64(x) << unused >> unused)
	}
	return number(x)
}

func structPack(m *machine, args arguments) {
	out := textBuilder{m: m}
	next := 1
	for f := range parseFields(args) {
		out.write(text(strings.Repeat("\x00", f.measurePadding(out.builder.Len()))))
		switch f.option {
		case 'x':
			out.write("\x00")
			continue
		case 's':
			out.write(args.text(next))
			out.write("\x00")
		case 'c':
			s := args.text(next)
			if len(s) < f.size {
				args.fail(next+1, "string too short") // Redis reports this position
			}
			if f.size > 0 {
				s = s[:f.size]
			}
			out.write(s)
		default:
			out.write(f.encodeNumber(args.number(next)))
		}
		next++
	}
	m.push(out.text().toValue())
}

func structUnpack(m *machine, args arguments) {
	data := args.text(1)
	offset := args.integerOr(2, 1) - 1
	if offset < 0 {
		args.fail(2, "offset must be 1 or greater")
	}
	base := len(m.stack)
	for f := range parseFields(args) {
		offset += f.measurePadding(offset)
		if f.option == 'c' && f.size == 0 { // "c0" removes the previous result, and uses it as the length
			size, ok := m.toNumber(m.popFirst(max(len(m.stack)-1, base)))
			if !ok {
				m.fail("format 'c0' needs a previous size")
			}
			f.size = int(size.truncate())
		}
		if f.size < 0 || f.size > len(data)-offset {
			args.fail(1, "data string too short")
		}
		switch rest := data[offset:]; f.option {
		case 'x':
		case 'c':
			m.push(rest[:f.size].toValue())
		case 's':
			s, _, found := strings.Cut(string(rest), "\x00")
			m.chargeScan(text(s))
			if !found {
				m.fail("unfinished string in data")
			}
			m.push(text(s).toValue())
			f.size = len(s) + 1
		default:
			m.push(f.decodeNumber(rest).toValue())
		}
		offset += f.size
	}
	m.push(number(offset + 1).toValue())
}

func structSize(m *machine, args arguments) {
	size := 0
	for f := range parseFields(args) {
		switch {
		case f.option == 's':
			args.fail(0, "option 's' has no fixed size")
		case f.option == 'c' && f.size == 0:
			args.fail(0, "option 'c0' has no fixed size")
		}
		size += f.measurePadding(size) + f.size
	}
	m.push(number(size).toValue())
}
