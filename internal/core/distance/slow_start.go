package distance

// initialWindow is the number of bytes that TCP sends in the first round trip of a new or idle
// connection (RFC 6928).
const initialWindow = 14_600

// SlowStart returns how much longer than a small message a message of the given size can take on a
// new or idle TCP connection, whose window doubles with each round trip. It ignores bandwidth.
func SlowStart[D Duration](bytes int, roundTrip D) (extra D) {
	for window := initialWindow; bytes > window; window *= 2 {
		bytes -= window
		extra += roundTrip
	}
	return extra
}
