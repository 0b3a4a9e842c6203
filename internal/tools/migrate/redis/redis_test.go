package redis

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

func TestParseSource(t *testing.T) {
	for address, want := range map[string]Source{
		"old":                        {Addr: "old:6379", Database: AllDatabases},
		"[::1]:7":                    {Addr: "[::1]:7", Database: AllDatabases},
		"redis://secret@old/":        {Addr: "old:6379", Password: "secret", Database: AllDatabases},
		"redis://:secret@old/0":      {Addr: "old:6379", Password: "secret"},
		"redis://joe:a%2F@b@old:7/3": {Addr: "old:7", Username: "joe", Password: "a/@b", Database: 3},
	} {
		if got, err := ParseSource(address); err != nil || got != want {
			t.Errorf("%s: got %+v, %v", address, got, err)
		}
	}
	for _, address := range []string{"", "http://old", "redis://old/x", "redis://old/-1", "redis://old?db=1", "redis://joe:a/b@old"} {
		if _, err := ParseSource(address); !errors.Is(err, errAddress) {
			t.Errorf("%s: got %v", address, err)
		}
	}
}

func TestPartialSourcesAreNoticed(t *testing.T) {
	for text, want := range map[string]string{
		"redis_version:7":                                   "proxy",
		"sentinel_masters:1":                                "Sentinel",
		"loading:1\n# Keyspace":                             "loading",
		"unkai_version:1\n# Keyspace":                       "unkai backup",
		"master_link_status:down\n# Keyspace":               "replica",
		"# Keyspace\ndb1:keys=3,subexpiry=2":                "2 of the hashes in database 1",
		"# Keyspace\ndb0:keys=3,keys_with_volatile_items=2": "2 of the hashes in database 0",
	} {
		info := serverInfo(parseFields(text, "\n", ":"))
		got := strings.Join(info.listCaveats(info.listDatabases()), "")
		if err := info.checkReadable(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// transcript has the replies for a hash, a string that disappears, and a string that becomes a list.
const transcript = "*2\r\n$1\r\n0\r\n*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n" +
	"+hash\r\n+string\r\n+string\r\n:1\r\n:64\r\n:1\r\n:1\r\n" +
	"*2\r\n$1\r\nf\r\n$1\r\nv\r\n:5\r\n" +
	"$1\r\nv\r\n:-2\r\n" +
	"-WRONGTYPE\r\n:-1\r\n"

// replay reads one database from a server that sends the given replies.
func replay(replies string) (count int, report Report, err error) {
	client, server := net.Pipe()
	defer client.Close()
	go func() { _, _ = io.Copy(io.Discard, server) }()
	r := &Reader{
		Client: &Client{conn: &conn{socket: client, in: bufio.NewReader(strings.NewReader(replies))},
			pacing: unlimited},
		databases: []int{0},
		cursor:    FirstCursor,
		scanned:   map[int]int64{},
		maxPages:  1000,
	}
	for ; ; count++ {
		if _, err := r.Read(); err == io.EOF { //nolint:errorlint // A wrapped EOF is a broken connection.
			return count, r.Report, nil
		} else if err != nil {
			return count, r.Report, err
		}
	}
}

func TestKeysChangeDuringTheScan(t *testing.T) {
	if count, report, err := replay(transcript); err != nil || count != 1 || report.Missing != 1 || report.Skipped["string"] != 1 {
		t.Errorf("got %d records, %+v, %v", count, report, err)
	}
}

func TestBrokenConnectionIsAnError(t *testing.T) {
	for size := range len(transcript) {
		if _, _, err := replay(transcript[:size]); err == nil {
			t.Errorf("no error after %q", transcript[:size])
		}
	}
}

// serveHiddenKey responds as a server whose SCAN omits its only key, which has a TTL.
func serveHiddenKey(socket net.Conn, role string) {
	defer socket.Close()
	info := "role:" + role + "\nrdb_changes_since_last_save:0\n# Keyspace\ndb0:keys=1,expires=1"
	replies := map[string]string{
		"INFO":        fmt.Sprintf("$%d\r\n%s\r\n", len(info), info),
		"PEXPIRETIME": ":-2\r\n",
		"DBSIZE":      ":1\r\n",
		"SCAN":        "*2\r\n$1\r\n0\r\n*0\r\n",
		"PFCOUNT":     ":0\r\n",
	}
	for lines := bufio.NewScanner(socket); lines.Scan(); {
		_, _ = io.WriteString(socket, replies[lines.Text()]) // The client reports a missing reply
	}
}

func TestShortScanIsNoticed(t *testing.T) {
	for role, want := range map[string]int{"master": 1, "slave": 0} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		go func() {
			for socket, err := listener.Accept(); err == nil; socket, err = listener.Accept() {
				go serveHiddenKey(socket, role)
			}
		}()
		r, err := Open(t.Context(), Source{Addr: listener.Addr().String()})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, err := r.Read(); !errors.Is(err, io.EOF) || len(r.Report.Caveats) != want {
			t.Errorf("%s: got %v and the caveats %q", role, err, r.Report.Caveats)
		}
	}
}

func FuzzReplies(f *testing.F) {
	f.Add(transcript)
	f.Fuzz(func(t *testing.T, replies string) {
		if count, _, _ := replay(replies); count > strings.Count(replies, "+")+strings.Count(replies, "$") {
			t.Errorf("%d records from %q", count, replies)
		}
	})
}
