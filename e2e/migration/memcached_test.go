package migration

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestImportKeepsInvalidationsAndTheRightToRecache(t *testing.T) {
	t.Parallel()
	old, to := harness.StartMemcached(t, "-o", "lru_crawler"), startTarget(t)
	source := harness.Connect(t, old)
	source.MustRequest(t, "set stale 0 0 3\r\nold\r\nmd stale I\r\nset empty 0 0 0\r\n\r\nmg placeholder N3000\r\n")
	to.run(t, 0, "import memcached "+old.Addr)
	to.run(t, 0, "import memcached "+old.Addr, "2 already existed")

	copied, file := startTarget(t), filepath.Join(t.TempDir(), "keys.jsonl")
	to.run(t, 0, "export --output "+file)
	copied.run(t, 0, "import json "+file)
	for _, server := range []*harness.Process{to.node, copied.node} {
		c := harness.Connect(t, server)
		expectPhrases(t, c.MustRequest(t, "mg stale v\r\n"), "VA 3", " X", " W")
		c.ExpectReply(t, "mg placeholder\r\n", "EN")
		c.ExpectReply(t, "mg empty s\r\n", "HD s0")
	}
	source.ExpectReply(t, "mg stale\r\n", "HD X W")
}

// startScriptedMemcached serves the keys a and b. reply can replace the response to a request.
func startScriptedMemcached(t *testing.T, reply func(request string) string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		for lines := bufio.NewScanner(c); lines.Scan(); {
			response := reply(lines.Text())
			switch command, _, _ := strings.Cut(lines.Text(), " "); {
			case response != "":
			case command == "lru_crawler":
				response = "key=a exp=-1\r\nkey=b exp=-1\r\nEND"
			default:
				response = map[string]string{"stats": "END", "mn": "MN", "mg": "VA 1 t-1 f0 c1\r\nv"}[command]
			}
			_, _ = io.WriteString(c, response+"\r\n") // The next read fails too
		}
	}()
	return l.Addr().String()
}

func TestImportWaitsForTheHashCrawl(t *testing.T) {
	t.Parallel()
	refusals := 2
	old := startScriptedMemcached(t, func(request string) string {
		switch {
		case request == "lru_crawler metadump all":
			return "key=a exp=-1\r\nEND"
		case request == "lru_crawler metadump hash" && refusals > 0:
			refusals--
			return "ERROR locked try again later"
		}
		return ""
	})
	startTarget(t).run(t, 0, "import memcached "+old, "stored 2 keys")
}

func TestImportRepeatsAnLRUCrawlThatMissesKeys(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		version string
		keys    string // One for each crawl
		code    int
		output  string
	}{
		{"1.5.22", "aab", 0, "stored 2 keys"},
		{"1.5.22", "a", 1, "cannot list all keys"},
		{"1.4.39", "ab", 1, "1.5.4 or later"},
	} {
		crawls := 0
		old := startScriptedMemcached(t, func(request string) string {
			switch request {
			case "stats":
				return fmt.Sprintf("STAT version %s\r\nSTAT curr_items 2\r\nSTAT moves_to_warm %d\r\nEND",
					test.version, crawls)
			case "lru_crawler metadump hash":
				return "BADCLASS invalid class id"
			case "lru_crawler metadump all":
				crawls++
				return fmt.Sprintf("key=%c exp=-1\r\nEND", test.keys[(crawls-1)%len(test.keys)])
			}
			return ""
		})
		startTarget(t).run(t, test.code, "import memcached "+old, test.output)
	}
}

// A user logs out after the import has read the session, and before it has stored the copy.
func TestImportRevivesNoSessionThatIsDeletedMeanwhile(t *testing.T) {
	t.Parallel()
	old := harness.StartMemcached(t, "-o", "lru_crawler")
	source := harness.Connect(t, old)
	relay := startRelay(t, old.Addr, func(line []byte) []byte {
		if string(line) == "trigger\r\n" {
			_, _ = source.RoundTrip([]byte("delete session\r\n")) // The checks below fail too
		}
		return line
	})
	const fill = "set session 0 0 7\r\ntrigger\r\nset other 0 0 1\r\n1\r\n"
	source.MustRequest(t, fill)
	startTarget(t).run(t, 1, "import memcached "+relay, "accepted writes")

	source.MustRequest(t, fill)
	to := startTarget(t)
	to.run(t, 0, "import memcached --keep-existing --yes "+relay, "1 were deleted")
	to.Want("MGET session other", `*[ $nil $"1" ]`)
}

func TestWayBackToMemcachedLosesNoKeySilently(t *testing.T) {
	t.Parallel()
	from, file := startTarget(t), filepath.Join(t.TempDir(), "keys.jsonl")
	moveBack := func(old *harness.Process, code int, phrase string) {
		from.run(t, 0, "export --output "+file)
		expectPhrases(t,
			harness.RunProgram(t, code, harness.BinaryPath(t), "import", "json", file, "--endpoint", old.Addr), phrase)
	}
	old := harness.StartMemcached(t)
	from.Want("SET near v EX 9000", "+OK")
	moveBack(old, 0, "stored 1 key")
	from.Want("SET distant v EXAT 2147483648", "+OK")
	moveBack(old, 1, "2038")
	harness.Connect(t, old).ExpectReply(t, "mg distant s\r\n", "HD s1")

	for i := range 60 {
		from.Want(fmt.Sprintf("DEL distant; SETRANGE large%d 100000 v", i), ":100001")
	}
	moveBack(harness.StartMemcached(t, "-m", "4"), 1, "memcached has evicted")
}
