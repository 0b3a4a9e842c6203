package verify_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"testing"

	"unkai/internal/test/testenv"
	"unkai/internal/tools/verify"
)

func TestKeysAreDeletedWhenTheFirstEndpointIsDown(t *testing.T) {
	testenv.SkipIfShort(t)
	up := startNode(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	r, err := verify.Run(ctx, verify.Config{
		Endpoints: []string{testenv.RefusingAddr(t), up}, Duration: testTimeout, Clients: 4, Prefix: "v-", Seed: 1, Timeout: testTimeout,
		OnProgress: func(c verify.Counts) {
			if c.Completed >= 100 {
				interrupt()
			}
		},
	})
	if err != nil || r.CleanupErr != nil {
		t.Fatal(err, r.CleanupErr)
	}
	c, err := net.Dial("tcp", up)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "lru_crawler mgdump all\r\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(c).ReadString('\n'); line != "EN\r\n" {
		t.Errorf("a key is left: %q, %v", line, err)
	}
}
