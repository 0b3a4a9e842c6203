package socket

import (
	"bytes"
	"io"
	"testing"
)

// What can be sent without waiting is, and the rest is left to who waits, also when there is no
// connection any more.
func TestWhatIsSentAtOnceArrives(t *testing.T) {
	mine, theirs := pair(t)
	s := NewSender(mine)
	if s == nil {
		t.Skip("this system cannot")
	}
	if NewSender(hidden{mine}) != nil {
		t.Error("it writes past what is around the connection")
	}
	all := bytes.Repeat([]byte("0123456789"), 1<<20)
	sent := 0
	for n := -1; n != 0; sent += n {
		n = s.TrySend(all[sent:])
	}
	if sent == 0 || sent == len(all) {
		t.Fatalf("%d of %d bytes were sent though nobody reads", sent, len(all))
	}
	got := make([]byte, sent)
	if _, err := io.ReadFull(theirs, got); err != nil || !bytes.Equal(got, all[:sent]) {
		t.Errorf("others came than were sent: %v", err)
	}
	_ = mine.Close()
	if n := s.TrySend(all); n != 0 {
		t.Errorf("%d bytes were sent on a closed connection", n)
	}
}
