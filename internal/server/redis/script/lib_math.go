package script

import (
	"math"
	"math/rand/v2"
)

var mathLibrary = newLibrary(map[string]functionBody{
	"abs":        wrapUnary(math.Abs),
	"ceil":       wrapUnary(math.Ceil),
	"exp":        wrapUnary(math.Exp),
	"floor":      wrapUnary(math.Floor),
	"fmod":       mathFmod,
	"log":        wrapUnary(math.Log),
	"log10":      wrapUnary(math.Log10),
	"max":        selectExtreme(func(a, b number) bool { return a > b }),
	"min":        selectExtreme(func(a, b number) bool { return a < b }),
	"mod":        mathFmod,
	"modf":       mathModf,
	"pow":        mathPow,
	"random":     mathRandom,
	"randomseed": func(m *machine, args arguments) { m.seedRandom(uint64(args.number(0).truncate())) },
	"sqrt":       wrapUnary(math.Sqrt),
}, map[string]value{
	"huge": number(math.Inf(1)),
	"pi":   number(math.Pi),
})

func wrapUnary(f func(float64) float64) functionBody {
	return func(m *machine, args arguments) { m.push(number(f(float64(args.number(0))))) }
}

func selectExtreme(isBetter func(a, b number) bool) functionBody {
	return func(m *machine, args arguments) {
		best := args.number(0)
		for i := 1; i < len(args.values); i++ {
			if n := args.number(i); isBetter(n, best) {
				best = n
			}
		}
		m.push(best)
	}
}

func mathPow(m *machine, args arguments) {
	m.push(number(math.Pow(float64(args.number(0)), float64(args.number(1)))))
}

func mathFmod(m *machine, args arguments) {
	x := float64(args.number(0))
	y := float64(args.number(1))
	// math.Mod takes one step for each bit of the quotient.
	_, xBits := math.Frexp(x)
	_, yBits := math.Frexp(y)
	m.chargeInstructions(max(xBits-yBits, 0))
	m.push(number(math.Mod(x, y)))
}

func mathModf(m *machine, args arguments) {
	whole, fraction := math.Modf(float64(args.number(0)))
	m.push(number(whole), number(fraction))
}

func (m *machine) seedRandom(seed uint64) { m.random = rand.New(rand.NewPCG(seed, 0)) }

func mathRandom(m *machine, args arguments) {
	if m.random == nil {
		m.seedRandom(rand.Uint64())
	}
	fraction := m.random.Float64()
	low := 1.0
	switch len(args.values) {
	case 0:
		m.push(number(fraction))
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
	m.push(number(low + math.Floor(fraction*(high-low+1))))
}
