package migration

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// unpackImage lays out the files of packaging/Containerfile. buildStage has their sources, by their paths in the
// build stage. The result runs the binary as a container with a read-only root would, on the test's network.
func unpackImage(t *testing.T, buildStage map[string]string) (command []string) {
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "a mount namespace needs root")
	}
	text, err := os.ReadFile(harness.RepoPath("packaging/Containerfile"))
	if err != nil {
		t.Fatal(err)
	}
	_, stage, _ := strings.Cut(string(text), "FROM scratch\n")
	find := func(pattern string) [][]string { return regexp.MustCompile(pattern).FindAllStringSubmatch(stage, -1) }
	root := filepath.Join(t.TempDir(), "root")
	for _, copied := range find(`(?m)^COPY --from=build (?:--chown=(\S+) )?(\S+) (\S+)$`) {
		harness.MustRunProgram(t, "mkdir", "-p", filepath.Dir(root+copied[3]))
		harness.MustRunProgram(t, "cp", "-R", buildStage[copied[2]], root+copied[3])
		harness.MustRunProgram(t, "chown", cmp.Or(copied[1], "0:0"), root+copied[3])
	}
	libraries, _ := exec.Command("ldd", root+"/unkai").Output() // Unlike the image's, this binary may use cgo
	for _, library := range regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1) {
		harness.MustRunProgram(t, "cp", "--parents", library, root)
	}
	user, volume := find(`USER (\d+):(\d+)`)[0], root+find(`VOLUME (\S+)`)[0][1]
	var variables []string
	for _, variable := range find(`(?m)^(?:ENV| ) *(\w+=\S+)`) {
		variables = append(variables, variable[1])
	}
	unshare := testenv.RequireProgram(t, "unshare", "util-linux")
	mount := fmt.Sprintf(`mount -o bind,ro %[1]s %[1]s && mount --bind %[2]s %[2]s && mount -o remount,bind,rw %[2]s`,
		root, volume)
	return slices.Concat(
		[]string{unshare, "--mount", "sh", "-c", mount + ` && exec "$@"`, "sh", "env", "-i"}, variables,
		[]string{unshare, "--root", root, "--wd", find(`WORKDIR (\S+)`)[0][1], "-S", user[1], "-G", user[2], "/unkai"})
}

func TestImportsWorkInTheImage(t *testing.T) {
	t.Parallel()
	to, dir := startTarget(t), t.TempDir()
	encrypted, cert, key := harness.FreeAddr(t), filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	host, port, _ := net.SplitHostPort(encrypted)
	harness.MustRunProgram(t, testenv.RequireProgram(t, "openssl", "openssl"), "req", "-x509", "-newkey", "ed25519",
		"-nodes", "-subj", "/CN=old", "-addext", "subjectAltName=IP:"+host, "-out", cert, "-keyout", key)
	image := unpackImage(t, map[string]string{
		"/out/unkai": harness.BinaryPath(t), "/out/data": t.TempDir(), "/etc/ssl/certs/ca-certificates.crt": cert,
	})
	start := func(args ...string) follower {
		args = slices.Concat(image[1:], []string{"import"}, args, []string{"--endpoint", to.node.Addr})
		return follower{harness.StartProcess(t, "import", image[0], args...)}
	}

	old := harness.StartMemcached(t, "-o", "lru_crawler")
	harness.Connect(t, old).MustRequest(t, "set mc:1 0 0 1\r\n1\r\n")
	if p := start("memcached", old.Addr); p.AwaitExit(t) != 0 {
		t.Errorf("the import from memcached has failed:\n%s", p.Output)
	}
	to.Want("GET mc:1", `$"1"`)

	from := startRedis(t, "--enable-debug-command", "yes", "--tls-port", port, "--tls-cert-file", cert,
		"--tls-key-file", key, "--tls-auth-clients", "no")
	keys := 10
	if testenv.IsThorough() {
		keys = 1_200_000 // The ledger then needs a file
	}
	from.Want(fmt.Sprint("DEBUG POPULATE ", keys), "+OK")
	f := start("redis", "rediss://"+encrypted, "--follow", "--keep-extra", "mc:").await(t, "caught up")
	f.cutOver(t, 0, fmt.Sprintf("equals the source: %d keys", keys))
	t.Log(f.Output.Tail())
}
