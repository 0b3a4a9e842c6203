package redis

import (
	"strings"
	"testing"
)

// Redis's MIGRATE sends RESTORE, and shows the operator the reply.
func TestTransferCommandsPointToImport(t *testing.T) {
	for _, name := range []string{"MIGRATE", "dump", "RESTORE", "RESTORE-ASKING"} {
		if reply := string(unknownCommand([]byte(name)).Bytes); !strings.Contains(reply, "unkai import redis") {
			t.Errorf("%s: %s", name, reply)
		}
	}
}
