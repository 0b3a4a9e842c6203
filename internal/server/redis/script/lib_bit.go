package script

import (
	"fmt"
	"math"
	"math/bits"
)

// bitLibrary is the "bit" table that Redis offers to scripts (LuaBitOp). It operates on 32-bit integers.
var bitLibrary = newLibrary(map[string]functionBody{
	"arshift": wrapShift(func(x uint32, n int) uint32 { return uint32(int32(x) >> n) }),
	"band":    foldBits(func(x, y uint32) uint32 { return x & y }),
	"bnot":    func(m *machine, args arguments) { m.pushBits(^args.bits(0)) },
	"bor":     foldBits(func(x, y uint32) uint32 { return x | y }),
	"bswap":   func(m *machine, args arguments) { m.pushBits(bits.ReverseBytes32(args.bits(0))) },
	"bxor":    foldBits(func(x, y uint32) uint32 { return x ^ y }),
	"lshift":  wrapShift(func(x uint32, n int) uint32 { return x << n }),
	"rol":     wrapShift(bits.RotateLeft32),
	"ror":     wrapShift(func(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) }),
	"rshift":  wrapShift(func(x uint32, n int) uint32 { return x >> n }),
	"tobit":   func(m *machine, args arguments) { m.pushBits(args.bits(0)) },
	"tohex":   bitTohex,
}, nil)

// bits returns a rounded argument modulo 2^32. The addition moves it to the low bits of the mantissa.
func (a arguments) bits(i int) uint32 { return uint32(math.Float64bits(float64(a.number(i)) + 3<<51)) }

func (m *machine) pushBits(x uint32) { m.push(number(int32(x)).toValue()) }

func wrapShift(shift func(uint32, int) uint32) functionBody {
	return func(m *machine, args arguments) { m.pushBits(shift(args.bits(0), int(args.bits(1)%32))) }
}

func foldBits(combine func(x, y uint32) uint32) functionBody {
	return func(m *machine, args arguments) {
		x := args.bits(0)
		for i := 1; i < len(args.values); i++ {
			x = combine(x, args.bits(i))
		}
		m.pushBits(x)
	}
}

func bitTohex(m *machine, args arguments) {
	m.chargeInstructions(slowInstructions)
	format := "%08x"
	digits := args.integerOr(1, 8)
	if digits < 0 {
		format, digits = "%08X", -digits
	}
	m.push(text(fmt.Sprintf(format, args.bits(0))[8-min(digits, 8):]).toValue())
}
