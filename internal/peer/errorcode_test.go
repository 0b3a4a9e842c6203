package peer

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	corewire "unkai/internal/core/wire"
)

type rejectionInbox chan *RemoteError

func (c rejectionInbox) SendResponse(_ *Request, reply []byte, _ bool) {
	c <- &RemoteError{string(reply)}
}

// forward returns what the caller sees when a handler on another node fails with err.
func forward(err error) *RemoteError {
	l, inbox := NewLimitedHandler(func(kv.NodeID, []byte) ([]byte, error) { return nil, err }), make(rejectionInbox, 1)
	defer l.Close()
	l.Serve(NewRequest(1, MsgControl, nil, inbox))
	return <-inbox
}

func TestErrorCodeSurvivesForwarding(t *testing.T) {
	got := forward(fmt.Errorf("node 2: %w", forward(corewire.ErrMalformed)))
	if got.ErrorCode() != "malformed_message" || strings.Contains(got.Error(), codeOpen) {
		t.Errorf("code %q, text %q", got.ErrorCode(), got)
	}
	if got := forward(errors.New("plain [text]")); got.ErrorCode() != "" || !strings.HasSuffix(got.Error(), "plain [text]") {
		t.Errorf("code %q, text %q", got.ErrorCode(), got)
	}
}
