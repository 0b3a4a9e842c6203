package loader

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// old answers as memcached 1.4 does: it knows no meta commands, and does not list by hash.
func old(t *testing.T, held map[string]string, listed []string) (endpoint string) {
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
		go packets(l, held)
		busy := true
		for r := bufio.NewReader(c); ; {
			line, err := r.ReadString('\n')
			if err != nil {
				return
			}
			words := strings.Fields(line)
			answer := "ERROR\r\n"
			switch {
			case line == "lru_crawler metadump all\r\n" && busy:
				answer, busy = "BUSY currently processing crawler request\r\n", false
			case line == "lru_crawler metadump all\r\n":
				answer = ""
				for i, key := range listed {
					answer += fmt.Sprintf("key=%s exp=%d la=1 cas=%d fetch=no\r\n", key, i%2*1893456000-(i+1)%2, i)
				}
				answer += "END\r\n"
			case words[0] == "get":
				answer = ""
				for _, key := range words[1:] {
					if value, ok := held[key]; ok {
						answer += fmt.Sprintf("VALUE %s 7 %d\r\n%s\r\n", key, len(value), value)
					}
				}
				answer += "END\r\n"
			}
			if _, err := io.WriteString(c, answer); err != nil {
				return
			}
		}
	}()
	return l.Addr().String()
}

// packets answers gets by the binary protocol.
func packets(l net.Listener, held map[string]string) {
	c, err := l.Accept()
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	for head := make([]byte, packetHead); ; {
		if _, err := io.ReadFull(c, head); err != nil {
			return
		}
		key := make([]byte, head[3])
		if _, err := io.ReadFull(c, key); err != nil {
			return
		}
		answer := append([]byte{packetAnswer, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0}, make([]byte, 12)...)
		value, ok := held[string(key)]
		if answer = append(answer, 0, 0, 0, 7); !ok {
			answer[7] = packetMissing
		}
		answer = append(answer, value...)
		answer[11] = byte(4 + len(value))
		if _, err := c.Write(answer); err != nil {
			return
		}
	}
}

func TestOldMemcached(t *testing.T) {
	held, listed := map[string]string{}, []string{"gone", "a%20b", "a%25b", "gone%20too"}
	held["a b"] = "has no name in text"
	held["a%b"] = "x\r\nEND\r\n"
	for i := range 500 {
		key := fmt.Sprint("k", i)
		listed = append(listed, key)
		if i%7 != 3 && i < 490 { // the last of all are gone, too
			held[key] = strings.Repeat("v", i)
		}
	}
	m, err := OpenMemcached(t.Context(), DialConfig{}, old(t, held, listed))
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
		if n++; held[string(rec.Key)] != string(rec.Value) || rec.Flags != 7 || rec.Expiry != 0 && rec.Expiry != 1893456000000 {
			t.Errorf("%q: %+v", rec.Key, rec.Item)
		}
	}
	done, all := m.Progress()
	if n != len(held) || int(m.Missing) != len(listed)-n || done != all || int(all) != len(listed) {
		t.Errorf("%d of %d read, %d gone, %d of %d done", n, len(held), m.Missing, done, all)
	}
}

// Who stores what is read may take longer over it than a memcached may for an answer. Keys live no
// longer for that.
func TestMemcachedWaitsForWhoStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		expiry := time.Now().Unix() + 1e6
		var keys bytes.Buffer
		for i := range n {
			keys.Write(binary.LittleEndian.AppendUint64([]byte{4}, uint64(expiry))) // into memory
			_, _ = fmt.Fprintf(&keys, "k%03d", i)
		}
		list, err := os.CreateTemp(t.TempDir(), "")
		if err != nil {
			t.Fatal(err)
		}
		ours, theirs := net.Pipe()
		go func() {
			for r := bufio.NewReader(theirs); ; {
				if _, err := r.ReadString('\n'); err != nil {
					return
				}
				if _, err := fmt.Fprintf(theirs, "VA 1 t%d f0\r\nv\r\n", expiry-time.Now().Unix()); err != nil {
					return
				}
			}
		}()
		m := &MemcachedReader{
			conn: ours, r: bufio.NewReader(ours), stop: func() bool { return true }, meta: true, list: list, keys: bufio.NewReader(&keys),
			asked: make(chan asked, 4), quit: make(chan struct{}),
		}
		defer m.Close()
		go m.request()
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
