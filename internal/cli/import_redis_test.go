package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/terms"
	"unkai/internal/node"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/migrate/records"
)

// sendRedis runs inline commands, which must succeed.
func sendRedis(t *testing.T, addr string, commands ...string) {
	t.Helper()
	if got := sendMemcached(t, addr, strings.Join(commands, "\r\n")+"\r\nPING", "+PONG"); strings.Contains("\n"+got, "\n-") {
		t.Fatal(got)
	}
}

func exportItems(t *testing.T, n *node.Node) (lines string, items map[string]kv.Item) {
	t.Helper()
	s := newTestApp()
	s.mustRun(t, exitOK, "export", "--http", n.HTTPAddr().String())
	items = map[string]kv.Item{}
	for r := records.NewReader(strings.NewReader(s.out.String())); ; {
		record, err := r.Read()
		if errors.Is(err, io.EOF) {
			return s.out.String(), items
		} else if err != nil {
			t.Fatal(err)
		}
		_, record.Value = terms.SplitRawValue(record.Value)
		items[string(record.Key)] = record.Item
	}
}

func TestImportedRedisKeysSurviveBackupAndExport(t *testing.T) {
	testenv.SkipIfShort(t)
	const expiry = 4_000_000_000_000
	long := strings.Repeat("a \xff", 200)
	resemblesTerms := append(terms.AppendExplicit(nil, []byte("a=b")), 'v')
	old := testenv.StartRedis(t)
	sendRedis(t, old,
		`EVAL "for i = 1, 1500 do redis.call('SET', i, i) end" 0`,
		`SET "a\r\n\x00" ""`,
		`SET far v PXAT 9223372036854775807`,
		fmt.Sprintf(`SET terms "\x%s"`, strings.ReplaceAll(fmt.Sprintf("% x", resemblesTerms), " ", `\x`)),
		`RPUSH l b "\n" b`,
		`SADD s m`,
		`ZADD z 0.1 a -inf b`,
		`SELECT 15`,
		fmt.Sprintf(`HSET %q f "\xff" "" ""`, long),
		fmt.Sprintf(`PEXPIREAT %q %d`, long, expiry))
	imported := startNode(t)
	if summary, _ := runImport(t, exitOK, "", "redis", old, "--endpoint", imported.ClientAddr().String()); summary.Stored != 1507 {
		t.Errorf("%+v", summary)
	}

	for args, want := range map[string]string{
		"l":        "b\n\"\\n\"\nb\n",
		"z":        "-Inf\tb\n0.1\ta\n",
		"s --json": `"type": "set"`,
		"z --json": `"score": "0.1"`,
	} {
		s := newTestApp()
		s.mustRun(t, exitOK, strings.Fields("get "+args+" --http "+imported.HTTPAddr().String())...)
		if !strings.Contains(s.out.String(), want) {
			t.Errorf("get %s: got %q, want %q", args, s.out.String(), want)
		}
	}

	lines, items := exportItems(t, imported)
	storedKey, _ := rediskey.Encode(15, []byte(long))
	hash := items[string(storedKey)]
	if string(hash.Value) != "\x01f\x01\xff\x00\x00" || hash.Flags != rediskey.HashFlags || hash.Expiry < expiry-60_000 || hash.Expiry > expiry+1000 {
		t.Errorf("the hash is %+v", hash)
	}
	for key, want := range map[string]string{"1500": "1500", "a\r\n\x00": "", "far": "v", "terms": string(resemblesTerms)} {
		if got, ok := items[key]; !ok || string(got.Value) != want || got.Flags != 0 || (got.Expiry != 0) != (key == "far") {
			t.Errorf("%q is %+v", key, got)
		}
	}

	dir := filepath.Join(t.TempDir(), "backup")
	newTestApp().mustRun(t, exitOK, "backup", dir, "--http", imported.HTTPAddr().String())
	for _, args := range [][]string{{"restore", dir}, {"import", "json", "-"}} {
		target := startNode(t)
		s := newTestApp()
		s.in = lines
		s.mustRun(t, exitOK, append(args, "--endpoint", target.ClientAddr().String())...)
		_, copied := exportItems(t, target)
		if !maps.EqualFunc(items, copied, func(a, b kv.Item) bool {
			return bytes.Equal(a.Value, b.Value) && a.Flags == b.Flags && a.Expiry == b.Expiry
		}) {
			t.Errorf("%s changed the keys", args[0])
		}
	}
}

func TestImportRedisCountsWhatItCannotCopy(t *testing.T) {
	old := testenv.StartRedis(t, "--databases", "17")
	sendRedis(t, old, "SET kept v", "RPUSH l1 a", "XADD y * a b", "SADD s a", "ZADD z 1 a", "XADD x * a b",
		`SET "" v`, "SET @redis:1:a v", "SETRANGE huge 70000000 v", "SETRANGE large 9000000 v",
		"SELECT 16", "HSET h a b", "SELECT 2", "SET kept v")
	at := startNode(t).ClientAddr().String()
	summary, s := runImport(t, exitFailed, "", "redis", old, "--endpoint", at)
	want := map[string]int64{"stream": 2, "string": 3, "hash": 1}
	if summary.Stored != 5 || summary.Rejected != 1 || !maps.Equal(summary.Skipped, want) {
		t.Errorf("%+v", summary)
	}
	checkContains(t, "stderr", s.err.String(), "skipped 2 keys of type stream")
	newTestApp().mustRun(t, exitFailed, "import", "redis", "redis://"+old+"/16", "--print")

	if summary, _ := runImport(t, exitOK, "", "redis", "redis://"+old+"/2", "--endpoint", at); summary.Existing != 1 || summary.Unselected != 11 {
		t.Errorf("database 2: %+v", summary)
	}
}

func TestImportRedisConnections(t *testing.T) {
	dir := t.TempDir()
	login := filepath.Join(dir, "login")
	if err := os.WriteFile(login, []byte("default:s3cret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	guarded := testenv.StartRedis(t, "--requirepass", "s3cret")
	sendRedis(t, guarded, "AUTH s3cret", "SELECT 1", "SET k v", "HSET h f v",
		"ACL SETUSER reader on >s3cret ~* +@read +info +select",
		"ACL SETUSER narrow on >s3cret ~k +@read +info +select",
		"ACL SETUSER noinfo on >s3cret ~* +@read")

	// startEncrypted returns a server whose certificate has the common name "old", and the flags to trust it.
	startEncrypted := func(extensions string) (address, flags string) {
		cert, key := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
		request := "req -x509 -newkey ed25519 -nodes -subj /CN=old -out " + cert + " -keyout " + key + " " + extensions
		openssl := exec.Command(testenv.RequireProgram(t, "openssl", "openssl"), strings.Fields(request)...)
		if out, err := openssl.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return testenv.StartRedis(t, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert),
			" --source-tls-ca " + cert + " --source-tls-cert " + cert + " --source-tls-key " + key
	}
	encrypted, trust := startEncrypted("-addext subjectAltName=IP:127.0.0.1,DNS:far")
	nameless, trustNameless := startEncrypted("")

	for _, test := range []struct {
		args   string
		code   int
		output string
	}{
		{guarded + " --source-login " + login, exitOK, "@redis:1:k"},
		{"redis://:s3cret@" + guarded, exitOK, "@redis:1:k"},
		{"redis://reader:s3cret@" + guarded, exitOK, "@redis:1:h"},
		{"redis://narrow:s3cret@" + guarded, exitFailed, "1 key of type unknown"},
		{"redis://noinfo:s3cret@" + guarded, exitFailed, "+info"},
		{"redis://:s3cret2@" + guarded, exitFailed, "WRONGPASS"},
		{"redis://:s3cret/@" + guarded, exitUsage, "percent-encoded"},
		{guarded, exitFailed, "--source-login"},
		{encrypted, exitFailed, "--source-tls"},
		{"rediss://" + encrypted, exitFailed, "--source-tls-ca"},
		{encrypted + trust, exitOK, ""},
		{encrypted + trust + " --source-tls-name far", exitOK, ""},
		{encrypted + trust + " --source-tls-name old", exitFailed, "not for old"},
		{nameless + trustNameless, exitFailed, "no subjectAltName"},
		{nameless + trustNameless + " --source-tls-name other", exitFailed, "as --source-tls-name"},
		{nameless + trustNameless + " --source-tls-name old", exitOK, ""},
		{nameless + trust + " --source-tls-name old", exitFailed, "not in --source-tls-ca"},
		{testenv.StartRedis(t, "--cluster-enabled", "yes"), exitFailed, "Redis Cluster"},
		{testenv.RefusingAddr(t), exitFailed, "no Redis is listening"},
		{startNode(t).ClientAddr().String(), exitFailed, "Check the address"},
	} {
		s := newTestApp()
		code := s.run(strings.Fields("import redis --print " + test.args)...)
		output := strings.Join(strings.Fields(s.out.String()+s.err.String()), " ")
		if code != test.code || !strings.Contains(output, test.output) || strings.Contains(output, "s3cret") {
			t.Errorf("%s: exit code %d: %s", test.args, code, output)
		}
	}
}

func TestImportRedisCheck(t *testing.T) {
	old := testenv.StartRedis(t)
	check := func(code int, flag string, want ...string) {
		t.Helper()
		s := newTestApp()
		s.mustRun(t, code, "import", "redis", old, "--check", flag)
		for _, text := range want {
			checkContains(t, "stdout", strings.Join(strings.Fields(s.out.String()), " "), text)
		}
	}
	sendRedis(t, old, "ZADD z 1 a", "SLOWLOG LEN", "CLIENT SETNAME app")
	check(exitOK, "--json=false", "prevents a switch.", "zset: 1 key", "SLOWLOG LEN", "the options of commands")
	check(exitOK, "--json", `"compatible": true`, `"flags": []`) // The first check has used no refused command

	sendRedis(t, old, "RENAME z y", "SETRANGE large 2500000 v", "SELECT 1", `EVAL "for i = 1, 15000 do redis.call('SET', i, i) end" 0`)
	check(exitFailed, "--json=false", "--redis-non-atomic: for RENAME", "--max-value 3MiB", `"large"`,
		"clients use EVAL", "outside the sample")

	sendRedis(t, old, "SELECT 3", "SET rl:fw:{a} 1", "SET rl:sw:{a}:exp 1", "SETRANGE rl:{b} 600000 v", "SETRANGE rl:{b}2 600000 v")
	check(exitFailed, "--json=false", "unkai namespace set '@redis:3:rl:' --hash-tags",
		`the keys with the tag "b" would exceed`)

	sendRedis(t, old, "SELECT 2", "XADD x * a b", "PUBLISH c m", "CLIENT TRACKING off")
	check(exitFailed, "--json=false", "PUBLISH: 1 call (pub/sub)", "CLIENT TRACKING", "stream: 1 key", `"x" in database 2`)
}

func TestImportRedisCheckAdvisesSentinel(t *testing.T) {
	old := testenv.StartRedis(t)
	sendRedis(t, old, "PUBLISH __sentinel__:hello m")
	for _, step := range []struct {
		channel string
		code    int
	}{{"__sentinel__:hello", exitOK}, {"__sentinel__:hello", exitOK}, {"chat", exitFailed}} {
		redistest.Dial(t, old).Do("SUBSCRIBE", step.channel)
		s := newTestApp()
		s.mustRun(t, step.code, "import", "redis", old, "--check")
		checkContains(t, "stdout", s.out.String(), "--sentinel :26379")
	}
}
