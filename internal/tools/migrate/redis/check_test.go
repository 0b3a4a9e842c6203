package redis

import "testing"

func TestManyClientsNeedHigherLimit(t *testing.T) {
	var a Assessment
	for _, clients := range []string{"", "500", "1300"} {
		a.checkClients(serverInfo{"connected_clients": clients}, 1024)
	}
	if len(a.Flags) != 1 || a.Flags[0].Flag != "--max-connections 3000" {
		t.Errorf("the flags are %v", a.Flags)
	}
}
