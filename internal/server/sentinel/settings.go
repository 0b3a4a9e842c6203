package sentinel

import (
	"cmp"
	"errors"
	"net"
	"strconv"
	"strings"

	"unkai/internal/base/setting"
)

// DefaultName is the master name in Redis's sample configuration.
const DefaultName = "mymaster"

// Settings are the options of the Sentinel port.
type Settings struct {
	// Listen is the port's address, or "" to disable it.
	Listen string
	// Name is the master name. Only nodes with the same name refer clients to each other.
	Name string
	// AdvertiseRedis and AdvertiseSentinel, if set, replace the listen addresses in replies.
	AdvertiseRedis    string
	AdvertiseSentinel string
}

// Validate returns a setting.Error for each invalid setting. redisListen is the Redis port's address.
func (s *Settings) Validate(redisListen string) error {
	var errs setting.Errors
	addresses := []struct{ flag, addr string }{
		{"advertise-redis", s.AdvertiseRedis}, {"advertise-sentinel", s.AdvertiseSentinel},
	}
	for _, a := range addresses {
		errs.AddIf(a.addr != "" && s.Listen == "", a.flag, "requires --sentinel")
		errs.AddIf(a.addr != "" && !isDialable(a.addr), a.flag, "%q is not a HOST:PORT that clients can connect to",
			a.addr)
	}
	if s.Listen == "" {
		return errors.Join(errs...)
	}
	_, _, err := net.SplitHostPort(s.Listen)
	errs.AddIf(err != nil, "sentinel", "%q is not HOST:PORT, as in 127.0.0.1:26379", s.Listen)
	errs.AddIf(redisListen == "", "sentinel", "requires --redis, the port to which it refers clients")
	advertisesLoopback := s.AdvertiseRedis == "" && isLoopback(redisListen)
	hasRemoteClients := err == nil && !isLoopback(cmp.Or(s.AdvertiseSentinel, s.Listen))
	errs.AddIf(advertisesLoopback && hasRemoteClients, "sentinel",
		"would refer clients on other machines to %s; change --redis or set --advertise-redis", redisListen)
	errs.AddIf(!isWord(s.Name), "sentinel-name", "%q must be printable ASCII without spaces or commas", s.Name)
	return errors.Join(errs...)
}

// isWord reports whether s can be a field of an event or of INFO.
func isWord(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == ',' })
}

func isDialable(addr string) bool {
	host, port := splitAddress(addr)
	number, err := strconv.ParseUint(port, 10, 16)
	return err == nil && number > 0 && isWord(host) && !net.ParseIP(host).IsUnspecified()
}

func isLoopback(addr string) bool {
	host, _ := splitAddress(addr)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// splitAddress returns empty strings for an invalid address.
func splitAddress(addr string) (host, port string) {
	host, port, _ = net.SplitHostPort(addr)
	return host, port
}
