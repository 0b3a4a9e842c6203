package script

import (
	"math"
	"math/rand/v2"
)

// mathLibrary is Lua 5.1's "math" table. precise_math.go has the functions that do not use Go's math
// directly.
var mathLibrary = newLibrary(map[string]functionBody{
	"abs":   wrapUnary(math.Abs),
	"acos":  wrapUnary(math.Acos),
	"asin":  wrapUnary(math.Asin),
	"atan":  wrapUnary(math.Atan),
	"atan2": wrapBinary(math.Atan2),
	"ceil":  wrapUnary(math.Ceil),
	"cos":   wrapUnary(math.Cos),
	"cosh":  wrapUnary(math.Cosh),
	"deg":   wrapUnary(func(x float64) float64 { return x / (math.Pi / 180) }),
	"exp":   wrapUnary(preciseExp),
	"floor": wrapUnary(math.Floor),
	"fmod":  mathFmod,
	"frexp": mathFrexp,
	"ldexp": func(m *machine, args arguments) {
		m.push(number(math.Ldexp(float64(args.number(0)), args.integer(1))).toValue())
	},
	"log":        wrapUnary(preciseLog),
	"log10":      wrapUnary(preciseLog10),
	"max":        selectExtreme(func(a, b number) bool { return a > b }),
	"min":        selectExtreme(func(a, b number) bool { return a < b }),
	"mod":        mathFmod,
	"modf":       mathModf,
	"pow":        wrapBinary(precisePow),
	"rad":        wrapUnary(func(x float64) float64 { return x * (math.Pi / 180) }),
	"random":     mathRandom,
	"randomseed": func(m *machine, args arguments) { m.seedRandom(uint32(args.number(0).truncate())) },
	"sin":        wrapUnary(math.Sin),
	"sinh":       wrapUnary(math.Sinh),
	"sqrt":       wrapUnary(math.Sqrt),
	"tan":        wrapUnary(math.Tan),
	"tanh":       wrapUnary(math.Tanh),
}, map[string]value{
	"huge": number(math.Inf(1)).toValue(),
	"pi":   number(math.Pi).toValue(),
})

func wrapUnary(f func(float64) float64) functionBody {
	return func(m *machine, args arguments) { m.push(number(f(float64(args.number(0)))).toValue()) }
}

func selectExtreme(isBetter func(a, b number) bool) functionBody {
	return func(m *machine, args arguments) {
		best := args.number(0)
		for i := 1; i < len(args.values); i++ {
			if n := args.number(i); isBetter(n, best) {
				best = n
			}
		}
		m.push(best.toValue())
	}
}

func wrapBinary(f func(x, y float64) float64) functionBody {
	return func(m *machine, args arguments) {
		m.push(number(f(float64(args.number(0)), float64(args.number(1)))).toValue())
	}
}

func mathFrexp(m *machine, args arguments) {
	fraction, exponent := math.Frexp(float64(args.number(0)))
	m.pushAll(number(fraction).toValue(), number(exponent).toValue())
}

func mathFmod(m *machine, args arguments) {
	x := float64(args.number(0))
	y := float64(args.number(1))
	// math.Mod takes one step for each bit of the quotient.
	_, xBits := math.Frexp(x)
	_, yBits := math.Frexp(y)
	m.chargeInstructions(max(xBits-yBits, 0))
	m.push(number(math.Mod(x, y)).toValue())
}

func mathModf(m *machine, args arguments) {
	whole, fraction := math.Modf(float64(args.number(0)))
	if math.IsInf(whole, 0) {
		fraction = math.Copysign(0, whole)
	}
	m.pushAll(number(whole).toValue(), number(fraction).toValue())
}

// rand48 is the generator of POSIX, so that a seed yields the same numbers as in Redis.
type rand48 struct{ state uint64 }

func (r *rand48) next() int64 {
	r.state = (r.state*0x5DEECE66D + 0xB) % (1 << 48)
	return int64(r.state >> 17)
}

func (m *machine) seedRandom(seed uint32) { m.random = &rand48{uint64(seed)<<16 | 0x330E} }

func mathRandom(m *machine, args arguments) {
	if m.random == nil {
		m.random = &rand48{rand.Uint64()}
	}
	fraction := float64(m.random.next()%math.MaxInt32) / math.MaxInt32
	low := 1.0
	switch len(args.values) {
	case 0:
		m.push(number(fraction).toValue())
		return
	case 1:
	case 2:
		low = float64(args.number(0).truncate())
	default:
		m.fail("wrong number of arguments")
	}
	last := len(args.values) - 1
	high := float64(args.number(last).truncate())
	if low > high {
		args.fail(last, "interval is empty")
	}
	m.push(number(low + math.Floor(fraction*(high-low+1))).toValue())
}
