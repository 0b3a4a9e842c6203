package command

import (
	"testing"

	"unkai/internal/api"
)

func TestDeriveEndpoint(t *testing.T) {
	for _, test := range []struct {
		used, http, listen string
		gateway            bool
		want               string // Empty for an error
	}{
		{"db1:80", "0.0.0.0:80", "0.0.0.0:211", false, "db1:211"},
		{"[::1]:80", "[::]:80", "[::]:211", true, "[::1]:211"},
		{"db1:80", "10.0.0.1:80", "10.0.0.1:211", false, "db1:211"},
		{"db1:80", "10.0.0.1:80", "10.1.0.1:211", false, "10.1.0.1:211"},
		{"db1:80", "0.0.0.0:80", "127.0.0.1:211", false, ""},
		{"127.0.0.1:80", "127.0.0.1:80", "/run/a:b.sock", true, ""},
		{"127.0.0.1:8080", "0.0.0.0:80", "0.0.0.0:211", true, ""},
	} {
		got, err := deriveEndpoint(test.used,
			&api.Identity{Gateway: test.gateway, Addresses: api.Addresses{HTTP: test.http, Listen: test.listen}})
		if got != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%+v: %q, %v", test, got, err)
		}
	}
}
