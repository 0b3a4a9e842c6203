package bench

import (
	"crypto/tls"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLoadByTLS(t *testing.T) {
	place := ServerConfig{Listen: "127.0.0.1:1", Dir: t.TempDir()}
	by, err := place.secure()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.LoadX509KeyPair(place.CertFile, place.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	f := newFake()
	f.tls = &tls.Config{Certificates: []tls.Certificate{cert}}
	l := DefaultWorkload()
	l.Connections, l.Workers, l.Keys, l.Timeout, l.Pipeline = 5, 2, 100, time.Minute, 7
	l.Duration, l.Operations, l.Verify, l.TLS = 0, 500, true, by
	if r := measure(t, f, l); r.Failed() || r.Operations != 500 || r.Misses > 0 {
		t.Errorf("%+v", r)
	}
	for _, c := range []ServerSpec{MemcachedSpec("memcached", "m"), UnkaiSpec("u", "memory")} {
		if args := strings.Join(c.Command(place), " "); !strings.Contains(args, place.CertFile) || !strings.Contains(args, place.KeyFile) {
			t.Errorf("%s is not told of its certificate: %s", c.Name, args)
		}
		if args := c.Command(ServerConfig{Listen: place.Listen}); slices.ContainsFunc(args, func(a string) bool { return a == "-Z" || strings.HasPrefix(a, "--tls") }) {
			t.Errorf("%s is told of one: %v", c.Name, args)
		}
	}
}
