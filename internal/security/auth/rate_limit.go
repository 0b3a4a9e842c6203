package auth

import (
	"maps"
	"net/netip"
	"time"

	"golang.org/x/time/rate"
)

// Authenticator.checkPassword limits the failed logins of each client address. That limits the CPU time that
// one client can spend on bcrypt. It slows down guessing only while the user's correct password is not cached,
// because a cached password is accepted before the limit is checked. Authenticator.mu guards the limiter.

const (
	// An address may fail failureBurst logins in a row, and then one per refillInterval.
	failureBurst   = 16
	refillInterval = time.Second
	// maxAddresses limits the tracked addresses. Further addresses share the bucket overflowKey.
	maxAddresses = 4096
	overflowKey  = "others"
)

// loginLimiter holds a token bucket for each address with recent failed logins.
type loginLimiter map[string]*rate.Limiter

// canAttempt reports whether an address may try another password.
func (l loginLimiter) canAttempt(source string, now time.Time) bool {
	limiter := l[l.bucketKey(source)]
	return limiter == nil || limiter.TokensAt(now) >= 1
}

// recordFailure takes a token from the address. Concurrent failures may overdraw its bucket.
func (l loginLimiter) recordFailure(source string, now time.Time) {
	if len(l) >= maxAddresses {
		maps.DeleteFunc(l, func(_ string, bucket *rate.Limiter) bool { return bucket.TokensAt(now) >= failureBurst })
	}
	key := l.bucketKey(source)
	if l[key] == nil {
		l[key] = rate.NewLimiter(rate.Every(refillInterval), failureBurst)
	}
	l[key].ReserveN(now, 1)
}

func (l loginLimiter) bucketKey(source string) string {
	if _, known := l[source]; !known && len(l) >= maxAddresses {
		return overflowKey
	}
	return source
}

// rateLimitSource returns the source by which logins are limited: an IPv4 address or an IPv6 /64.
func rateLimitSource(source string) string {
	addr, err := netip.ParseAddrPort(source)
	if err != nil {
		return source // All clients of a Unix socket share one source.
	}
	ip := addr.Addr().Unmap()
	if ip.Is6() {
		if network, err := ip.WithZone("").Prefix(64); err == nil {
			return network.String()
		}
	}
	return ip.String()
}
