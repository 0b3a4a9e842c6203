package membership

import "testing"

func TestSeedNameIdentifiesSingleMachine(t *testing.T) {
	var s seedAddresses
	names := []string{"all:1", "localhost:1", "10.0.0.2:1", "db1:1"}
	s.record("all:1", []string{"10.0.0.1:1"}) // Only one node of the service is up so far
	s.record("all:1", []string{"10.0.0.1:1", "10.0.0.2:1"})
	s.record("localhost:1", []string{"127.0.0.1:1"})
	s.record("10.0.0.2:1", []string{"10.0.0.2:1"})
	s.record("db1:1", []string{"10.0.0.1:1", "[fd00::1]:1"})
	s.record("db1:1", nil)
	for addr, want := range map[string]string{"10.0.0.1:1": "db1:1", "10.0.0.1:2": "", "10.0.0.2:1": "", "127.0.0.1:1": ""} {
		if got := s.findName(names, addr); got != want {
			t.Errorf("the name of %s is %q, want %q", addr, got, want)
		}
	}
}
