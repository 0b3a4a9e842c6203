package loader

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/terms"
)

// startOldMemcached imitates memcached 1.5, which has no meta commands and no hash table crawl.
// If there is an item "login", the server requires that text login, like memcached -Y.
// A get of the key "disconnect" closes the connection.
func startOldMemcached(t *testing.T, items map[string]string, listed []string) (endpoint string) {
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
		defer func() { _ = c.Close() }()
		go serveBinaryGets(l, items)
		busy, needsLogin := true, items["login"] != ""
		for r := bufio.NewReader(c); ; {
			line, err := r.ReadString('\n')
			if err != nil {
				return
			}
			words := strings.Split(strings.TrimSuffix(line, "\r\n"), " ")
			response := "ERROR\r\n"
			switch {
			case needsLogin && words[0] == "set":
				response = "CLIENT_ERROR authentication failure\r\n"
				if login, _ := r.ReadString('\n'); login == items["login"]+"\r\n" {
					response, needsLogin = "STORED\r\n", false
				}
			case needsLogin:
				response = "CLIENT_ERROR unauthenticated\r\n"
			case line == "lru_crawler metadump hash\r\n":
				response = "BADCLASS invalid class id\r\n"
			case line == "lru_crawler metadump all\r\n" && busy:
				response, busy = "BUSY currently processing crawler request\r\n", false
			case line == "lru_crawler metadump all\r\n":
				response = ""
				for i, key := range listed {
					response += fmt.Sprintf("key=%s exp=%d la=1 cas=%d fetch=no\r\n", key, i%2*1893456000-(i+1)%2, i)
				}
				response += "END\r\n"
			case words[0] == "get":
				response = ""
				for _, key := range words[1:] {
					if key == "disconnect" {
						return
					}
					if value, ok := items[key]; ok {
						response += fmt.Sprintf("VALUE %s 7 %d\r\n%s\r\n", key, len(value), value)
					}
				}
				response += "END\r\n"
			}
			if _, err := io.WriteString(c, response); err != nil {
				return
			}
		}
	}()
	return l.Addr().String()
}

func serveBinaryGets(l net.Listener, items map[string]string) {
	c, err := l.Accept()
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	const packetHeaderLen, magicResponse = 24, 0x81
	for head := make([]byte, packetHeaderLen); ; {
		if _, err := io.ReadFull(c, head); err != nil {
			return
		}
		key := make([]byte, head[3])
		if _, err := io.ReadFull(c, key); err != nil {
			return
		}
		response := append([]byte{magicResponse, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0}, make([]byte, 12)...)
		value, ok := items[string(key)]
		if response = append(response, 0, 0, 0, 7); !ok {
			response[7] = statusKeyNotFound
		}
		response = append(response, value...)
		response[11] = byte(4 + len(value))
		if _, err := c.Write(response); err != nil {
			return
		}
	}
}

// A source that goes away must not look like the end of its keys.
func TestMemcachedDisconnectIsAnError(t *testing.T) {
	m, err := OpenMemcached(t.Context(), netclient.Config{}, startOldMemcached(t, nil, []string{"disconnect"}))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if _, err := m.Read(); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("got %v, want an error other than io.EOF", err)
	}
}

func TestOldMemcached(t *testing.T) {
	items, listed := map[string]string{}, []string{"gone", "a%20b", "a%25b", "gone%20too"}
	items["a b"] = "has no name in text"
	items["a%b"] = "x\r\nEND\r\n"
	items["a\u3000b"] = "has a Unicode space, which does not separate tokens"
	listed = append(listed, "a%E3%80%80b")
	for i := range 500 {
		key := fmt.Sprint("k", i)
		listed = append(listed, key)
		if i%7 != 3 && i < 490 { // The last listed keys are missing too
			items[key] = strings.Repeat("v", i)
		}
	}
	m, err := OpenMemcached(t.Context(), netclient.Config{}, startOldMemcached(t, items, listed))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	n := 0
	for {
		rec, err := m.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if n++; items[string(rec.Key)] != string(rec.Value) || rec.Flags != 7 || rec.Expiry != 0 && rec.Expiry != 1893456000000 {
			t.Errorf("%q: %+v", rec.Key, rec.Item)
		}
	}
	done, total := m.Progress()
	if n != len(items) || int(m.Missing) != len(listed)-n || done != total || int(total) != len(listed) {
		t.Errorf("read %d of %d items, %d missing, progress %d of %d", n, len(items), m.Missing, done, total)
	}
}

// A consumer that is slower than replyTimeout causes no timeout and extends no TTL.
func TestMemcachedReaderToleratesSlowConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		expiry := time.Now().Unix() + 1e6
		var keys []byte
		for i := range n {
			keys = binary.LittleEndian.AppendUint64(append(keys, 4), uint64(expiry))
			keys = fmt.Appendf(binary.LittleEndian.AppendUint32(keys, 100<<10), "k%03d", i)
		}
		clientConn, serverConn := net.Pipe()
		go func() {
			for r := bufio.NewReader(serverConn); ; {
				line, err := r.ReadString('\n')
				if err != nil {
					return
				}
				response := fmt.Sprintf("VA 1 t%d f0\r\nv\r\n", expiry-time.Now().Unix())
				if line == "stats\r\n" {
					response = "END\r\n"
				}
				if _, err := io.WriteString(serverConn, response); err != nil {
					return
				}
			}
		}()
		m := &MemcachedReader{
			ctx: t.Context(), conn: clientConn, r: bufio.NewReader(clientConn), supportsMeta: true,
			keyReader: bufio.NewReader(bytes.NewReader(keys)),
		}
		defer m.Close()
		for i := range n {
			if rec, err := m.Read(); err != nil || rec.Expiry != expiry*1000 {
				t.Fatalf("key %d: %+v, want expiry %d: %v", i, rec, expiry*1000, err)
			}
			if i%30 == 0 {
				time.Sleep(2 * replyTimeout)
			}
		}
		if _, err := m.Read(); !errors.Is(err, io.EOF) {
			t.Error(err)
		}
	})
}

func TestMemcachedLogin(t *testing.T) {
	for _, test := range []struct {
		cfg  netclient.Config
		want error
	}{
		{netclient.Config{}, netclient.ErrLoginRequired},
		{netclient.Config{Username: "app", Password: "wrong"}, netclient.ErrAuth},
		{netclient.Config{Username: "app", Password: "secret"}, nil},
	} {
		m, err := OpenMemcached(t.Context(), test.cfg, startOldMemcached(t, map[string]string{"login": "app secret", "a": "v"}, []string{"a"}))
		if !errors.Is(err, test.want) {
			t.Errorf("password %q: %v, want %v", test.cfg.Password, err, test.want)
		}
		if err != nil {
			continue
		}
		if rec, err := m.Read(); err != nil || string(rec.Value) != "v" {
			t.Errorf("%+v, %v", rec, err)
		}
		m.Close()
	}
}

// A source's value has no index terms, even if it starts with their header.
func TestMemcachedValueResemblesTerms(t *testing.T) {
	want := string(terms.AppendExplicit(nil, []byte("user=joe"))) + "value"
	items := map[string]string{"text": want, "binary key": want}
	m, err := OpenMemcached(t.Context(), netclient.Config{}, startOldMemcached(t, items, []string{"text", "binary%20key"}))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	for range items {
		rec, err := m.Read()
		if err != nil {
			t.Fatal(err)
		}
		if explicit, value := terms.SplitRawValue(rec.Value); len(explicit) > 0 || string(value) != want {
			t.Errorf("%q has the terms %q and the value %q, want only the value %q", rec.Key, explicit, value, want)
		}
	}
}
