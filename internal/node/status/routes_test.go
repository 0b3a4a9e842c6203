package status

import (
	"testing"

	"unkai/internal/core/routes"
)

func TestResolveClientAddress(t *testing.T) {
	for _, test := range []struct {
		listen, peer, name string
		want               routes.Node
	}{
		{"10.0.0.1:5", "10.0.0.1:6", "db1:6", routes.Node{Host: "db1", IP: "10.0.0.1", Port: 5}},
		{"10.9.9.9:5", "10.0.0.1:6", "db1:6", routes.Node{IP: "10.9.9.9", Port: 5}},
		{"0.0.0.0:5", "10.0.0.1:6", "", routes.Node{IP: "10.0.0.1", Port: 5}},
		{"[::]:5", "db1:6", "", routes.Node{Host: "db1", Port: 5}},
		{"[::]:5", "127.0.0.1:6", "localhost:6", routes.Node{Port: 5}},
		{"[::]:5", "", "", routes.Node{}},
		{"off", "10.0.0.1:6", "", routes.Node{}},
	} {
		if got := resolveClientAddress(test.listen, test.peer, test.name); got != test.want {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}
