package node_test

import (
	"strings"
	"testing"

	"unkai/internal/node"
)

func TestValidateReportsAllErrors(t *testing.T) {
	var c node.Config
	c.Store, c.Sync, c.N, c.R, c.W, c.Join = "tape", "sometimes", 3, 4, 1, []string{"x"}
	err := c.Validate()
	if err == nil {
		t.Fatal("Validate accepted invalid settings")
	}
	for _, want := range []string{"join", "data", "tape", "sometimes", "buckets", "cache", "memory", "max-value", "max-connections", "request-timeout", "listen", "quorum 3:4:1"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("nothing about %s in: %v", want, err)
		}
	}
	good := node.DefaultConfig()
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
}
