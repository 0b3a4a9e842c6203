package socket

import (
	"bytes"
	"io"
	"testing"

	"unkai/internal/test/testenv"
)

// TrySend writes what fits in the socket buffer, and nothing on a closed connection.
func TestTrySendWritesWithoutBlocking(t *testing.T) {
	local, remote := newTCPPair(t)
	s := NewSender(local)
	if s == nil {
		testenv.SkipOrFailInCI(t, "unsupported on this platform")
	}
	if NewSender(wrappedConn{local}) != nil {
		t.Error("NewSender bypasses the connection's wrapper")
	}
	data := bytes.Repeat([]byte("0123456789"), 1<<20)
	sent := 0
	for n := -1; n != 0; sent += n {
		n = s.TrySend(data[sent:])
	}
	if sent == 0 || sent == len(data) {
		t.Fatalf("sent %d of %d bytes without a reader, want a partial write", sent, len(data))
	}
	got := make([]byte, sent)
	if _, err := io.ReadFull(remote, got); err != nil || !bytes.Equal(got, data[:sent]) {
		t.Errorf("received bytes differ from those sent: %v", err)
	}
	_ = local.Close()
	if n := s.TrySend(data); n != 0 {
		t.Errorf("%d bytes were sent on a closed connection", n)
	}
}
