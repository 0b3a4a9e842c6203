package auth

import (
	"maps"
	"net/netip"
	"time"

	"golang.org/x/time/rate"
)

const (
	// burst is how many wrong passwords an address may try at once, and then one each refill.
	burst  = 16
	refill = time.Second
	// maxAddresses bounds those that are remembered. The others share what is left.
	maxAddresses = 4096
	others       = "others"
)

// tries holds a token bucket for each address with recent failed logins.
type tries map[string]*rate.Limiter

// may reports whether an address may try another password.
func (t tries) may(from string, now time.Time) bool {
	limiter := t[t.key(from)]
	return limiter == nil || limiter.TokensAt(now) >= 1
}

// failed records a failed login. Concurrent failures may overdraw the address's tokens.
func (t tries) failed(from string, now time.Time) {
	if len(t) >= maxAddresses {
		maps.DeleteFunc(t, func(_ string, l *rate.Limiter) bool { return l.TokensAt(now) >= burst })
	}
	key := t.key(from)
	if t[key] == nil {
		t[key] = rate.NewLimiter(rate.Every(refill), burst)
	}
	t[key].ReserveN(now, 1)
}

func (t tries) key(from string) string {
	if _, known := t[from]; !known && len(t) >= maxAddresses {
		return others
	}
	return from
}

// addressOf is what attempts are counted by: a host, or the network that one has by IPv6.
func addressOf(from string) string {
	at, err := netip.ParseAddrPort(from)
	if err != nil {
		return from // a Unix socket's, which this machine shares
	}
	ip := at.Addr().Unmap()
	if ip.Is6() {
		if network, err := ip.WithZone("").Prefix(64); err == nil {
			return network.String()
		}
	}
	return ip.String()
}
