package manual

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// The manual's curl examples work against a node and a gateway.
func TestKeysWithCurl(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "curl", "curl")
	manual, err := os.ReadFile(harness.RepoPath("docs/reference/HTTP.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, script, _ := strings.Cut(string(manual), "```sh\n")
	script, _, _ = strings.Cut(script, "```")
	peer := harness.FreeAddr(t)
	node := harness.NewServerConfig(t, "memory", "--peer", peer).Start(t)
	gateway := (&harness.Cluster{T: t}).StartGateway(peer, "--prefix", "shop:")
	for _, p := range []*harness.Process{node, gateway.Process} {
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set cart:7 0 0 3\r\nold\r\n", "STORED")
		command := exec.Command("sh", "-euc", strings.ReplaceAll(script, "127.0.0.1:11080", p.HTTPAddr))
		var stderr strings.Builder
		command.Stderr = &stderr
		out, err := command.Output()
		if want := "2 applesthe key has another ETag now\n"; err != nil || string(out) != want {
			t.Errorf("%s: %v, %q, want %q\n%s", p.Name, err, out, want, &stderr)
		}
		conn.ExpectReply(t, "get cart:7\r\n", "END")
	}
	// The gateway adds its prefix to HTTP keys too.
	if out, err := exec.Command("curl", "-sS", "-X", "PUT", "-d", "x", "http://"+gateway.HTTPAddr+"/v1/keys/a%2fb").CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("%v: %s", err, out)
	}
	harness.Connect(t, node).ExpectReply(t, "get shop:a/b\r\n", "VALUE shop:a/b 0 1\nx\nEND")
}
