package e2e

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// At --max-connections, a new client does not evict one that uploads a value at 50 kB/s.
func TestSteadyUploadKeepsItsConnection(t *testing.T) {
	requireIdleMachine(t)
	const size, piece, slowPieces = 900_000, 5000, 40
	node := newServerConfig(t, "memory", "--max-connections", "1").start(t)
	var uploader *rawConn
	eventually(t, "the only slot is free", func() error {
		uploader = connect(t, node)
		_, err := uploader.roundTrip(nil)
		return err
	})
	send := func(text string) {
		if _, err := io.WriteString(uploader, text); err != nil {
			t.Fatalf("the upload has failed: %v", err)
		}
	}
	send(fmt.Sprintf("set k 0 0 %d\r\n", size))
	for range slowPieces {
		send(strings.Repeat("v", piece))
		if node.checkServing() == nil {
			t.Fatal("a new client has taken the slot")
		}
		pause(100 * time.Millisecond)
	}
	uploader.expectReply(t, strings.Repeat("v", size-slowPieces*piece)+"\r\n", "STORED")
}
