package integration_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// Finishing an upgrade requires all nodes to respond, and the new feature level is persisted.
func TestFinishUpgrade(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dirs := []string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")}
		a := startMemberAtLevel(t, topology.MinFeatureLevel, node.StoreMemory, dirs[0])
		b := startMember(t, node.StoreMemory, dirs[1], a.PeerAddr())
		awaitSettled(t, 2, a, b)
		u, err := b.Operator().UpgradeStatus(t.Context())
		if err != nil || u.FeatureLevel != topology.MinFeatureLevel || u.NextLevel != topology.MaxFeatureLevel ||
			len(u.Nodes) != 2 || len(u.Blockers()) > 0 {
			t.Fatalf("%+v, %v", u, err)
		}
		if _, err := a.Operator().FinishUpgrade(t.Context(), api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel + 1}); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("unknown feature level: %v", err)
		}
		stop(t, b)
		_, err = a.Operator().FinishUpgrade(t.Context(),
			api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel})
		isPending := u.FeatureLevel < u.NextLevel // Not every release adds a level
		if isPending != errors.Is(err, api.ErrConflict) ||
			isPending && !strings.Contains(err.Error(), b.ID().String()) {
			t.Errorf("with %v down: %v", b.ID(), err)
		}
		b = startMember(t, node.StoreMemory, dirs[1])
		awaitSettled(t, 2, a, b)
		for range 2 { // The second call is a no-op
			if u, err = b.Operator().FinishUpgrade(t.Context(), api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel}); err != nil || u.FeatureLevel != topology.MaxFeatureLevel || u.NextLevel != u.FeatureLevel {
				t.Fatalf("%+v, %v", u, err)
			}
		}
		awaitSettled(t, 2, a, b) // Both nodes have the new topology and are connected
		until := time.Now().Add(testTimeout)
		for i, dir := range dirs { // Each node persists the level when it learns of it
			for {
				text, err := os.ReadFile(filepath.Join(dir, "node"))
				if err == nil && strings.Contains(string(text), fmt.Sprintf(`"format": %d`, topology.MaxFeatureLevel)) {
					break
				}
				if time.Now().After(until) {
					t.Fatalf("node %d: %s, %v", i, text, err)
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
	})
}
