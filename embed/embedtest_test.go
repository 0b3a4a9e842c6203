package embed_test

import (
	"testing"

	"unkai/client"
	"unkai/embed/embedtest"
	"unkai/internal/test/testenv"
)

func TestNewClusterToleratesOneFailure(t *testing.T) {
	testenv.SkipUnderRace(t, "three nodes with 1,024 buckets start slowly")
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
