package bench

import (
	"crypto/tls"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRunOverTLS(t *testing.T) {
	cfg := ServerConfig{Listen: "127.0.0.1:1", Dir: t.TempDir()}
	tlsConfig, err := cfg.generateCert()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.LoadX509KeyPair(cfg.CertFile, cfg.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	f := newFakeServer()
	f.tls = &tls.Config{Certificates: []tls.Certificate{cert}}
	l := DefaultWorkload()
	l.Connections, l.Workers, l.Keys, l.Timeout, l.Pipeline = 5, 2, 100, time.Minute, 7
	l.Duration, l.Operations, l.Verify, l.TLS = 0, 500, true, tlsConfig
	if r := runWorkload(t, f, l); r.Failed() || r.Operations != 500 || r.Misses > 0 {
		t.Errorf("%+v", r)
	}
	for _, c := range []ServerSpec{MemcachedSpec("memcached", "m"), UnkaiSpec("u", "memory")} {
		if args := strings.Join(c.Command(cfg), " "); !strings.Contains(args, cfg.CertFile) || !strings.Contains(args, cfg.KeyFile) {
			t.Errorf("%s: the arguments lack the certificate: %s", c.Name, args)
		}
		if args := c.Command(ServerConfig{Listen: cfg.Listen}); slices.ContainsFunc(args, func(a string) bool { return a == "-Z" || strings.HasPrefix(a, "--tls") }) {
			t.Errorf("%s: unexpected TLS arguments: %v", c.Name, args)
		}
	}
}
