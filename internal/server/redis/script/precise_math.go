package script

import "math"

// The C library rounds logarithms and powers almost always correctly, while package math can be off by several
// bits. Scripts notice that in comparisons and in math.floor. These functions compute with about 100 bits.

// wide is the sum of two floats, of which lo is below the last bit of hi.
type wide struct{ hi, lo float64 }

var (
	wideLn2    = wide{math.Ln2, 2.3190468138462996e-17}
	wideLog10E = wide{math.Log10E, 1.098319650216765e-17}
)

// addExactly returns a+b without a rounding error.
func addExactly(a, b float64) wide {
	sum := a + b
	partOfB := sum - a
	return wide{sum, (a - (sum - partOfB)) + (b - partOfB)}
}

func (a wide) add(b wide) wide {
	sum := addExactly(a.hi, b.hi)
	return addExactly(sum.hi, sum.lo+a.lo+b.lo)
}

func (a wide) multiply(b wide) wide {
	product := float64(a.hi * b.hi) // The conversion prevents a fused multiply-add
	return addExactly(product, math.FMA(a.hi, b.hi, -product)+a.hi*b.lo+a.lo*b.hi)
}

func (a wide) divide(b float64) wide {
	quotient := a.hi / b
	return addExactly(quotient, (math.FMA(-quotient, b, a.hi)+a.lo)/b)
}

// exp returns e**a as a fraction and a power of two.
//
// It subtracts a multiple of ln 2, which becomes the exponent, and halves the rest until a short Taylor series is
// precise enough. It then undoes each halving by squaring: if s is e**x - 1, then s*(s+2) is e**(2x) - 1.
func (a wide) exp() (fraction wide, exponent int) {
	const halvings, terms = 8, 8
	doublings := math.Round(a.hi / math.Ln2)
	x := a.add(wideLn2.multiply(wide{hi: -doublings})).divide(1 << halvings)
	var sum wide // The series of e**x - 1
	for n := terms; n > 0; n-- {
		sum = sum.add(wide{hi: 1}).multiply(x).divide(float64(n))
	}
	for range halvings {
		sum = sum.multiply(sum.add(wide{hi: 2}))
	}
	return sum.add(wide{hi: 1}), int(doublings)
}

// roundExp returns e**a.
func (a wide) roundExp() float64 {
	const limit = 800 // Beyond it, the result is 0 or infinite
	if math.Abs(a.hi) < limit {
		fraction, exponent := a.exp()
		return math.Ldexp(fraction.hi, exponent)
	}
	return math.Exp(a.hi)
}

// wideLog requires a positive, finite argument. It refines math.Log with one step of Newton's method.
func wideLog(x float64) wide {
	fraction, exponent := math.Frexp(x)
	if fraction < math.Sqrt2/2 {
		fraction *= 2
		exponent--
	}
	estimate := math.Log(fraction)
	inverse, scale := wide{hi: -estimate}.exp()
	correction := inverse.multiply(wide{hi: math.Ldexp(fraction, scale)}).add(wide{hi: -1})
	return wideLn2.multiply(wide{hi: float64(exponent)}).add(correction.add(wide{hi: estimate}))
}

func hasFiniteLog(x float64) bool { return x > 0 && x <= math.MaxFloat64 }

func preciseExp(x float64) float64 { return wide{hi: x}.roundExp() }

func preciseLog(x float64) float64 {
	if !hasFiniteLog(x) {
		return math.Log(x)
	}
	return wideLog(x).hi
}

func preciseLog10(x float64) float64 {
	if !hasFiniteLog(x) {
		return math.Log10(x)
	}
	return wideLog(x).multiply(wideLog10E).hi
}

func precisePow(x, y float64) float64 {
	estimate := math.Pow(x, y)
	isExact := x == math.Trunc(x) && y == math.Trunc(y) && y >= 0 && math.Abs(estimate) <= 1<<53
	if isExact || !hasFiniteLog(math.Abs(estimate)) || !hasFiniteLog(math.Abs(x)) || math.IsInf(y, 0) {
		return estimate
	}
	if y == 2 {
		return x * x
	}
	return math.Copysign(wideLog(math.Abs(x)).multiply(wide{hi: y}).roundExp(), estimate)
}
