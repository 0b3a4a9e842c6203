package security

import (
	"os"
	"os/exec"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestRedirectedGatewayKeyIsPrivate(t *testing.T) {
	t.Parallel()
	secret := harness.WriteTempConfig(t, "peer.key", "0123456789abcdef")
	const script = `umask 022; "$0" gateway key --peer-key "$1" > "$1.gateway"`
	if out, err := exec.Command("sh", "-c", script, harness.BinaryPath(t), secret).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	info, err := os.Stat(secret + ".gateway")
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm() != 0o600 || info.Size() == 0 {
		t.Errorf("got the mode %v and %d bytes", info.Mode(), info.Size())
	}
}
