package harness

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

const gatewayCertCommands = `
openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway -keyout gateway.key |
  openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -out gateway.crt \
  -extfile <(echo subjectAltName=DNS:gateway.unkai-node)`

// CreateCertificates runs the openssl commands of docs/SECURITY.md and returns the directory with
// the CA and certificates.
func CreateCertificates(t *testing.T) (dir string) {
	t.Helper()
	bash := testenv.RequireProgram(t, "bash", "bash")
	testenv.RequireProgram(t, "openssl", "openssl")
	page, err := os.ReadFile(RepoPath("docs/SECURITY.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Enable TLS\n")
	_, rest, _ := strings.Cut(section, "```sh\n")
	commands, _, ok := strings.Cut(rest, "```")
	if !ok || !strings.HasPrefix(commands, "openssl ") {
		t.Fatal("the section Enable TLS of docs/SECURITY.md does not begin with the openssl commands")
	}
	cmd := exec.Command(bash, "-e", "-c", commands+gatewayCertCommands)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return cmd.Dir
}
