package embed_test

import (
	"testing"

	"unkai/client"
	"unkai/embed/embedtest"
)

func TestNewClusterToleratesOneFailure(t *testing.T) {
	t.Parallel()
	nodes := embedtest.NewCluster(t, 3)
	if err := nodes[0].Set(t.Context(), client.Item{Key: "k", Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	if err := nodes[0].Close(); err != nil {
		t.Fatal(err)
	}
	if item, err := nodes[2].Get(t.Context(), "k"); err != nil || string(item.Value) != "v" {
		t.Errorf("Get = %q, %v", item.Value, err)
	}
}
