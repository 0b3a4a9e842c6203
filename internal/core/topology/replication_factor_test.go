package topology

import (
	"errors"
	"testing"
)

// An R and W that are always-writable with the new N could become strong if the job were cancelled.
func TestReplicasJobBlocksNamespaceChanges(t *testing.T) {
	before := mustSetNamespace(t, newNamespaceCluster(t, 5), "cart:", 1, 1)
	top := mustSeal(t)(before.StartJob(Change{Kind: KindReplicas, Replicas: 5}, nil, 1))
	for _, to := range [][2]int{{2, 3}, {5, 5}, {1, 2}} {
		if _, err := top.SetNamespace([]byte("cart:"), to[0], to[1], 1); !errors.Is(err, ErrReplicasChanging) {
			t.Errorf("R and W %v during the job: got %v, want ErrReplicasChanging", to, err)
		}
	}
	cancelled := mustSeal(t)(top.CancelJob())
	if n := cancelled.Namespace([]byte("cart:1")); cancelled.N != before.N || cancelled.Mode(n) != Eventual {
		t.Errorf("cancelled, with N of %d keys are %s", cancelled.N, cancelled.Mode(n))
	}
	mustSeal(t)(cancelled.SetNamespace([]byte("cart:"), 1, 2, 1))
}
