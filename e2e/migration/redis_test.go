package migration

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func (s *source) readInfo(t *testing.T, name string) int {
	match := regexp.MustCompile(`\\n` + name + `:(\d+)`).FindStringSubmatch(s.Do("INFO"))
	if match == nil {
		t.Fatalf("INFO lacks %s", name)
	}
	n, _ := strconv.Atoi(match[1]) // It has only digits
	return n
}

func TestImportEvictsNothing(t *testing.T) {
	forEachSource(t, func(t *testing.T, program string) {
		from := startSource(t, program, "--maxmemory-policy", "allkeys-lru")
		const fill = `
			for i = 1, 300 do redis.call('HSET', 'hash' .. i, 'f', string.rep('x', 80000)) end
			redis.call('SET', 'string', string.rep('0123456789', 100000))
			for i = 1, 900 do
				local member = i .. string.rep('m', 1000)
				redis.call('HSET', 'hash', i, member)
				redis.call('RPUSH', 'list', member)
				redis.call('SADD', 'set', member)
				redis.call('ZADD', 'zset', i % 7, member)
			end`
		if reply := from.Do("EVAL", fill, "0"); reply != "$nil" {
			t.Fatal(reply)
		}
		from.Want(fmt.Sprint("CONFIG SET maxmemory ", from.readInfo(t, "used_memory")+1500<<10), "+OK")
		imported, followed := startTarget(t), startTarget(t)
		imported.run(t, 1, "import redis --check "+from.addr, "Sampled 305", "clients use EVAL")
		if evicted := from.readInfo(t, "evicted_keys"); evicted > 0 {
			t.Fatalf("the check has evicted %d keys", evicted)
		}
		imported.run(t, 0, "import redis "+from.addr, "stored 305 keys")
		startFollower(t, from.addr, followed).await(t, "caught up").cutOver(t, 0)

		from.Want(fmt.Sprint("CONFIG SET maxmemory ", from.readInfo(t, "used_memory")+300<<10), "+OK")
		imported.run(t, 1, "import redis "+from.addr, "CONFIG SET maxmemory")
		if evicted := from.readInfo(t, "evicted_keys"); evicted > 0 {
			t.Errorf("the source has evicted %d keys", evicted)
		}
		from.Want("CONFIG SET maxmemory 0", "+OK")
		expectEqual(t, from.addr, imported.addr)
		expectEqual(t, from.addr, followed.addr)
	})
}

// startRelay forwards connections to a server, and lets edit change each line of its replies.
func startRelay(t *testing.T, server string, edit func(line []byte) []byte) string {
	return startRelayOfRequests(t, server, func([]byte) {}, edit)
}

// observer passes the data that is written to it to a function.
type observer func([]byte)

func (o observer) Write(p []byte) (int, error) {
	o(p)
	return len(p), nil
}

// startRelayOfRequests also calls before with the data from a client, and then forwards it.
func startRelayOfRequests(t *testing.T, server string, before observer, edit func(line []byte) []byte) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	relay := func(client net.Conn) {
		defer client.Close()
		upstream, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		go func() { _, _ = io.Copy(upstream, io.TeeReader(client, before)); _ = upstream.Close() }()
		for r := bufio.NewReader(upstream); err == nil; {
			var line []byte
			if line, err = r.ReadBytes('\n'); err == nil {
				_, err = client.Write(edit(line))
			}
		}
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go relay(client)
		}
	}()
	return l.Addr().String()
}

// Garnet has had an empty Keyspace section, and Pika has its own format.
func TestImportFindsDatabasesThatInfoOmits(t *testing.T) {
	t.Parallel()
	from := startRedis(t)
	from.Want("SET a 1; SELECT 3; SET b 2", "+OK")
	relay := startRelay(t, from.addr,
		func(line []byte) []byte { return bytes.Replace(line, []byte(":keys="), []byte(" Keys="), 1) })
	to := startTarget(t)
	to.run(t, 0, "import redis --check "+relay, "Sampled 2 of 2 keys")
	to.run(t, 0, "import redis redis://"+relay+"/3", "stored 1 key")
	to.run(t, 0, "import redis --yes "+relay, "stored 1 key")
	expectEqual(t, from.addr, to.addr)
}

func TestImportNoticesWritesToItsSource(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	for _, write := range []string{"SET late 1", "SET late 2; SAVE"} { // A save resets the count of changes
		from.Want("SET k trigger; SAVE", "+OK")
		relay := startRelay(t, from.addr, func(line []byte) []byte {
			if string(line) == "trigger\r\n" {
				for request := range strings.SplitSeq(write, "; ") {
					harness.QueryOnce(t, from.addr, strings.Fields(request)...)
				}
			}
			return line
		})
		to.run(t, 1, "import redis --overwrite "+relay, "accepted writes", "--follow")
	}
}

func TestImportRefusesHashesThatClientsCouldNotChange(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	to.run(t, 0, "namespace set cart: --r 1 --w 1 --yes")
	from.Want("HSET cart:1 apples 2; SET cart:2 pears; HSET user:1 name joe", ":1")
	to.run(t, 1, "import redis "+from.addr, "stored 2 keys", "cart:1", "always writable")
}

func TestRepeatedImportHidesNoDifference(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET cart old session 1; SET ttl 1 EX 9000; SADD set a b c; HSET hash a 1 b 2", ":2")
	command := "import redis " + from.addr
	to.run(t, 0, command, "stored 5 keys")
	from.Want("DEL hash; HSET hash b 2 a 1", ":2")
	to.run(t, 0, command, "5 already existed")

	to.Want("SET cart new; SET hash text; PERSIST ttl; DEL session", ":1")
	to.run(t, 2, command, "It adds 1", "session", "--yes")
	to.Want("EXISTS session", ":0")
	to.run(t, 1, command+" --yes", "3 differ in Unkai and were not changed: cart hash ttl", "--overwrite")
	to.run(t, 0, command+" --keep-existing", "3 differ")
	to.Want("GET cart", `$"new"`)
	to.run(t, 0, command+" --overwrite")
	expectEqual(t, from.addr, to.addr)
}

func TestImportThatCannotReadAsksFirst(t *testing.T) {
	t.Parallel()
	from, to, login := startRedis(t), startTarget(t), filepath.Join(t.TempDir(), "login")
	to.run(t, 0, "user add writer --can write --save "+login)
	from.Want("MSET kept 1 deleted 1", "+OK")
	to.Want("SET kept 1", "+OK")
	command := "import redis " + from.addr + " --login " + login
	to.run(t, 2, command, "read permission", "--yes")
	to.Want("EXISTS deleted", ":0")
	to.run(t, 1, command+" --yes", "stored 1 key", "needs the read permission")
}

func TestMessagesNameTheRemedy(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("SET "+strings.Repeat("k", 251)+" v; SETRANGE large 2000000 v", ":2000001")
	to.run(t, 0, "import redis --check "+from.addr, "over 250 bytes")
	to.run(t, 1, "import redis "+from.addr, "--max-value")
	to.run(t, 1, "export --format redis", "the end of a name over 250 bytes")
	host, port, _ := net.SplitHostPort(to.addr)
	from.Want("SET small v", "+OK")
	expectPhrases(t, from.Do("MIGRATE", host, port, "small", "0", "60000"), "unkai import redis")
}
