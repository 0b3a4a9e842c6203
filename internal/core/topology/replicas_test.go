package topology

import (
	"errors"
	"testing"
)

// While the number of replicas changes no namespace does: R and W that make keys always writable
// with the new number could make them strong when the job is cancelled.
func TestNoNamespaceChangesWithTheReplicas(t *testing.T) {
	before := set(t, named(t, 5), "cart:", 1, 1)
	top := sealed(t)(before.StartJob(Change{Kind: KindReplicas, Replicas: 5}, nil, 1))
	for _, to := range [][2]int{{2, 3}, {5, 5}, {1, 2}} {
		if _, err := top.SetNamespace([]byte("cart:"), to[0], to[1], 1); !errors.Is(err, ErrReplicasChanging) {
			t.Errorf("R and W %v meanwhile: %v", to, err)
		}
	}
	back := sealed(t)(top.CancelJob())
	if n := back.Namespace([]byte("cart:1")); back.N != before.N || back.Mode(n) != Eventual {
		t.Errorf("cancelled, with N of %d keys are %s", back.N, back.Mode(n))
	}
	sealed(t)(back.SetNamespace([]byte("cart:"), 1, 2, 1))
}
