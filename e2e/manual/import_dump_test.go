package manual

import (
	"net"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// The test runs the two commands that the error message prints.
func TestImportRedisDumpRecipe(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	valkey := harness.RequireCondaProgram(t, "valkey-server")
	dir, local := t.TempDir(), harness.FreeAddr(t)
	redistest.Dial(t, testenv.StartRedis(t, "--dir", dir)).Want("SET k v EX 9000; HSET h f 1; SAVE", "+OK")
	node, client := harness.StartNodeWithRedisClient(t)
	_, port, _ := net.SplitHostPort(local)
	sh := startShell(t, dir)
	message := sh.runCommand(t, "unkai import redis dump.rdb 2>&1")
	recipe := strings.Split(strings.NewReplacer("\\\n", "", "6390", port, "valkey-server", valkey+" >/dev/null").Replace(message), "\n  ")
	if len(recipe) != 3 {
		t.Fatalf("the message has no recipe:\n%s", message)
	}
	sh.runCommand(t, recipe[1])
	harness.Eventually(t, "Valkey has loaded the file", func() error {
		if harness.QueryOnce(t, local, "DBSIZE") != ":2" {
			return harness.ErrNotYet
		}
		return nil
	})
	command, _, _ := strings.Cut(recipe[2], "\n")
	t.Log(sh.runCommand(t, command+" --endpoints "+node.Addr+" 2>&1"))
	client.Want("HGET h f", `$"1"`)
	client.Want("PERSIST k", ":1")
}
