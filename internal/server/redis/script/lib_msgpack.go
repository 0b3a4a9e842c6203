package script

import (
	"fmt"
	"math"
)

// msgpackLibrary is the "cmsgpack" table that Redis offers to scripts. It encodes and decodes MessagePack.
var msgpackLibrary = newLibrary(map[string]functionBody{
	"pack":   msgpackPack,
	"unpack": func(m *machine, args arguments) { m.unpackMessages(args.text(0), 0, 0) },
	"unpack_limit": func(m *machine, args arguments) {
		m.unpackMessages(args.text(0), args.integer(1), args.integerOr(2, 0))
	},
	"unpack_one": func(m *machine, args arguments) { m.unpackMessages(args.text(0), 1, args.integerOr(1, 0)) },
}, map[string]value{
	"_NAME":    text("cmsgpack").toValue(),
	"_VERSION": text("lua-cmsgpack 0.4.0").toValue(),
})

// maxPackedDepth is the depth at which Redis packs a table as nil.
const maxPackedDepth = 16

// MessagePack's type tags. The wider forms of a type follow its narrowest one.
const (
	tagFixMap      = 0x80
	tagFixArray    = 0x90
	tagFixString   = 0xa0
	tagNil         = 0xc0
	tagFalse       = 0xc2
	tagTrue        = 0xc3
	tagFloat32     = 0xca
	tagFloat64     = 0xcb
	tagUint8       = 0xcc
	tagInt8        = 0xd0
	tagInt64       = 0xd3
	tagString8     = 0xd9
	tagArray16     = 0xdc
	tagMap16       = 0xde
	tagFixNegative = 0xe0
)

// describeOperand returns the encoding of the number that follows a tag. Its size is 0 if none does. The options are
// those of struct.pack: 'I' is unsigned, 'i' signed, 'f' a float32 and 'd' a float64.
func describeOperand(tag byte) binaryField {
	f := binaryField{option: 'I', isBigEndian: true}
	switch {
	case tag == tagFloat32:
		f.option, f.size = 'f', 4
	case tag == tagFloat64:
		f.option, f.size = 'd', 8
	case tag >= tagUint8 && tag < tagInt8:
		f.size = 1 << (tag - tagUint8)
	case tag >= tagInt8 && tag <= tagInt64:
		f.option, f.size = 'i', 1<<(tag-tagInt8)
	case tag >= tagString8 && tag < tagArray16:
		f.size = 1 << (tag - tagString8)
	case tag >= tagArray16 && tag < tagFixNegative:
		f.size = 2 << (tag % 2) // The length of an array or a map has 2 bytes after an even tag, and 4 after an odd one
	}
	return f
}

type msgpackEncoder struct{ textBuilder }

func msgpackPack(m *machine, args arguments) {
	if len(args.values) == 0 {
		args.fail(-1, "MessagePack pack needs input.")
	}
	e := msgpackEncoder{textBuilder{m: m}}
	for _, v := range args.values {
		e.encode(v, 0)
	}
	m.push(e.text().toValue())
}

// writeNarrowest writes n in the first form from tag on that holds it exactly.
func (e *msgpackEncoder) writeNarrowest(tag byte, n number) {
	for ; ; tag++ {
		f := describeOperand(tag)
		if encoded := f.encodeNumber(n); f.size == 8 || f.decodeNumber(encoded) == n {
			e.writeByte(tag)
			e.write(encoded)
			return
		}
	}
}

func (e *msgpackEncoder) writeLength(n, fixLimit int, fixTag, wideTag byte) {
	if n < fixLimit {
		e.writeByte(fixTag + byte(n))
	} else {
		e.writeNarrowest(wideTag, number(n))
	}
}

func (e *msgpackEncoder) encode(v value, depth int) {
	switch v.kind() {
	case kindBoolean:
		if isTrue(v) {
			e.writeByte(tagTrue)
		} else {
			e.writeByte(tagFalse)
		}
	case kindNumber:
		e.encodeNumber(v.number())
	case kindText:
		e.writeLength(len(v.text()), 32, tagFixString, tagString8)
		e.write(v.text())
	case kindTable:
		e.encodeTable(v.table(), depth)
	default:
		e.writeByte(tagNil)
	}
}

func (e *msgpackEncoder) encodeNumber(n number) {
	switch whole := n.truncate(); {
	case number(whole) != n:
		e.writeNarrowest(tagFloat32, n)
	case whole < -32:
		e.writeNarrowest(tagInt8, n)
	case whole > math.MaxInt8:
		e.writeNarrowest(tagUint8, n)
	default:
		e.writeByte(byte(whole))
	}
}

func (e *msgpackEncoder) encodeTable(t *table, depth int) {
	if depth == maxPackedDepth {
		e.writeByte(tagNil)
		return
	}
	count := 0
	isArray := true
	for key := range t.all(e.m) {
		isArray = isArray && arrayIndex(key) == count
		count++
	}
	if isArray {
		e.writeLength(count, 16, tagFixArray, tagArray16)
	} else {
		e.writeLength(count, 16, tagFixMap, tagMap16)
	}
	for key, v := range t.all(e.m) {
		if !isArray {
			e.encode(key, depth+1)
		}
		e.encode(v, depth+1)
	}
}

type msgpackDecoder struct {
	m    *machine
	rest text
}

// unpackMessages pushes all values if limit and offset are 0. Otherwise it pushes the next offset, or -1
// at the end, and then up to limit values.
func (m *machine) unpackMessages(data text, limit, offset int) {
	switch {
	case limit < 0 || offset < 0:
		m.fail(fmt.Sprintf("Invalid request to unpack with offset of %d and limit of %d.", offset, limit))
	case offset > len(data):
		m.fail(fmt.Sprintf("Start offset %d greater than input length %d.", offset, len(data)))
	}
	base := len(m.stack)
	if limit == 0 && offset == 0 {
		limit = math.MaxInt
	} else {
		m.push(number(-1).toValue())
	}
	d := msgpackDecoder{m, data[offset:]}
	for ; d.rest != "" && limit > 0; limit-- {
		m.push(d.decode(0))
	}
	if d.rest != "" {
		m.stack[base] = number(len(data) - len(d.rest)).toValue()
	}
}

func (d *msgpackDecoder) readBytes(n int) (s text) {
	if n > len(d.rest) {
		d.m.fail("Missing bytes in input.")
	}
	s, d.rest = d.rest[:n], d.rest[n:]
	return s
}

func (d *msgpackDecoder) decode(depth int) value {
	checkNesting(depth)
	d.m.chargeInstructions(1)
	switch tag := d.readBytes(1)[0]; {
	case tag < tagFixMap || tag >= tagFixNegative:
		return number(int8(tag)).toValue()
	case tag < tagFixString:
		return d.decodeTable(int(tag%16), tag < tagFixArray, depth).toValue()
	case tag < tagNil:
		return d.readBytes(int(tag - tagFixString)).toValue()
	case tag == tagNil:
		return nilValue
	case tag == tagFalse || tag == tagTrue:
		return boolean(tag == tagTrue).toValue()
	case tag >= tagArray16:
		return d.decodeTable(int(d.readOperand(tag)), tag >= tagMap16, depth).toValue()
	case tag >= tagString8:
		return d.readBytes(int(d.readOperand(tag))).toValue()
	default:
		return d.readOperand(tag).toValue()
	}
}

func (d *msgpackDecoder) readOperand(tag byte) number {
	f := describeOperand(tag)
	if f.size == 0 {
		d.m.fail("Bad data format in input.")
	}
	return f.decodeNumber(d.readBytes(f.size))
}

func (d *msgpackDecoder) decodeTable(count int, isMap bool, depth int) *table {
	t := d.m.newTable()
	for range count {
		if v := d.decode(depth + 1); isMap {
			t.set(d.m, v, d.decode(depth+1))
		} else {
			t.extend(d.m, v)
		}
	}
	return t
}
