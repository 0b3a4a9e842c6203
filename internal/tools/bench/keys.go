package bench

import (
	"math"
	"math/bits"
	"math/rand/v2"

	"unkai/internal/core/wire"
)

// zipfExponent is the value that key-value store benchmarks commonly use.
const zipfExponent = 0.99

// generator chooses the kind, key and value size of one connection's requests. The same seed and
// connection give the same sequence.
type generator struct {
	rng          rand.PCG
	keys         uint64
	getThreshold uint64 // A random number below this selects a get
	onlyGets     bool   // getThreshold cannot express 100%
	minSize      int
	numSizes     uint64 // Sizes from minSize on are equally likely
	zipf         *zipf  // Nil for the other distributions
	sequentialID uint64 // The next key, if sequential is set
	sequential   bool
}

func newGenerator(l *Workload, z *zipf, conn int) *generator {
	g := &generator{
		keys:         uint64(l.Keys),
		onlyGets:     l.ReadPercent >= 100,
		minSize:      l.MinValueLen,
		numSizes:     uint64(l.MaxValueLen-l.MinValueLen) + 1,
		zipf:         z,
		sequentialID: uint64(conn) * uint64(l.Keys) / uint64(l.Connections),
		sequential:   l.Distribution == Sequential,
	}
	if !g.onlyGets {
		g.getThreshold = uint64(l.ReadPercent / 100 * (1 << 63) * 2) // That fraction of 2^64
	}
	g.rng.Seed(l.Seed, wire.Mix64(uint64(conn)))
	return g
}

func (g *generator) nextKind() opKind {
	if g.onlyGets {
		return opGet
	}
	if g.getThreshold > 0 && g.rng.Uint64() < g.getThreshold {
		return opGet
	}
	return opSet
}

func (g *generator) nextKey() uint64 {
	switch {
	case g.sequential:
		id := g.sequentialID
		g.sequentialID++
		if g.sequentialID == g.keys {
			g.sequentialID = 0
		}
		return id
	case g.zipf != nil:
		return g.zipf.sampleKey(&g.rng)
	}
	return g.randomBelow(g.keys)
}

func (g *generator) nextSize() int {
	if g.numSizes == 1 {
		return g.minSize
	}
	return g.minSize + int(g.randomBelow(g.numSizes))
}

// randomBelow returns a random number less than n. Its bias is n/2^64.
func (g *generator) randomBelow(n uint64) uint64 {
	high, _ := bits.Mul64(g.rng.Uint64(), n)
	return high
}

// zipf samples the key of rank r with a probability proportional to r^-zipfExponent. It uses
// rejection-inversion (Hörmann and Derflinger 1996), which takes constant time and needs no table.
// It is immutable.
type zipf struct {
	keys               uint64
	stride             uint64 // Distance between the key IDs of adjacent ranks
	areaMin, areaRange float64
	acceptThreshold    float64
}

func newZipf(keys int) *zipf {
	z := &zipf{keys: uint64(keys), stride: coprimeStride(uint64(keys))}
	z.areaMin = zipfArea(1.5) - 1
	z.areaRange = zipfArea(float64(keys)+0.5) - z.areaMin
	z.acceptThreshold = 2 - zipfAreaInverse(zipfArea(2.5)-zipfDensity(2))
	return z
}

// sampleKey returns a key ID. Popular keys are scattered over the key space.
func (z *zipf) sampleKey(rng *rand.PCG) uint64 {
	high, low := bits.Mul64(z.sampleRank(rng)-1, z.stride)
	_, id := bits.Div64(high, low, z.keys)
	return id
}

// sampleRank returns a rank from 1 to the number of keys.
func (z *zipf) sampleRank(rng *rand.PCG) uint64 {
	for {
		uniform := float64(rng.Uint64()>>11) / (1 << 53) // In [0, 1), with the 53 bits of a float64
		u := z.areaMin + uniform*z.areaRange
		x := zipfAreaInverse(u)
		k := min(max(math.Floor(x+0.5), 1), float64(z.keys))
		if k-x <= z.acceptThreshold || u >= zipfArea(k+0.5)-zipfDensity(k) {
			return uint64(k)
		}
	}
}

// zipfDensity is x^-zipfExponent. zipfArea is its integral from 1 to x.
func zipfDensity(x float64) float64 { return math.Exp(-zipfExponent * math.Log(x)) }
func zipfArea(x float64) float64 {
	return math.Expm1((1-zipfExponent)*math.Log(x)) / (1 - zipfExponent)
}
func zipfAreaInverse(u float64) float64 {
	return math.Exp(math.Log1p((1-zipfExponent)*u) / (1 - zipfExponent))
}

// coprimeStride returns a number near 0.618n that is coprime with n. Because it is coprime, multiplying by
// it modulo n gives each rank its own key. The golden ratio spreads consecutive ranks evenly.
func coprimeStride(n uint64) uint64 {
	s := uint64(float64(n)*0.618) | 1
	for gcd(s, n) != 1 {
		s += 2
	}
	return s
}

func gcd(a, b uint64) uint64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
