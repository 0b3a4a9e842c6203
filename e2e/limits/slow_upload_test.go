package limits

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// At --max-connections, a new client does not evict one that uploads a value at 50 kB/s.
func TestSteadyUploadKeepsItsConnection(t *testing.T) {
	harness.RequireIdleMachine(t)
	const size, piece, slowPieces = 900_000, 5000, 40
	node := harness.NewServerConfig(t, "memory", "--max-connections", "1").Start(t)
	var uploader *harness.Conn
	harness.Eventually(t, "the only slot is free", func() error {
		uploader = harness.Connect(t, node)
		_, err := uploader.RoundTrip(nil)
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
		if node.CheckServing() == nil {
			t.Fatal("a new client has taken the slot")
		}
		harness.Pause(100 * time.Millisecond)
	}
	uploader.ExpectReply(t, strings.Repeat("v", size-slowPieces*piece)+"\r\n", "STORED")
}
