package status

import "testing"

func TestResolveTarget(t *testing.T) {
	for _, c := range []struct{ listen, host, want string }{
		{"[::]:11090", "db1", "db1:11090"},
		{"0.0.0.0:11090", "2001:db8::1", "[2001:db8::1]:11090"},
		{"10.0.0.1:11090", "db1", "10.0.0.1:11090"},
		{"127.0.0.1:11090", "127.0.0.1", "127.0.0.1:11090"},
		{"127.0.0.1:11090", "db1", ""},
		{"", "db1", ""},
	} {
		if got := resolveTarget(c.listen, c.host); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
