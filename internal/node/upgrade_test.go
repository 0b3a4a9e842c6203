package node_test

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

// An upgrade is finished when all nodes answer, and stays so.
func TestFinishUpgrade(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dirs := []string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")}
		a := founder(t, topology.MinFeatureLevel, node.StoreMemory, dirs[0])
		b := member(t, node.StoreMemory, dirs[1], a.PeerAddr())
		settled(t, 2, a, b)
		u, err := b.Operator().UpgradeStatus(t.Context())
		if err != nil || u.FeatureLevel != 1 || u.NextLevel != topology.MaxFeatureLevel || len(u.Nodes) != 2 || len(u.Blockers()) > 0 {
			t.Fatalf("%+v, %v", u, err)
		}
		if _, err := a.Operator().FinishUpgrade(t.Context(), api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel + 1}); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("a level that nobody knows: %v", err)
		}
		stop(t, b)
		if _, err := a.Operator().FinishUpgrade(t.Context(), api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel}); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), b.ID().String()) {
			t.Errorf("without an answer of %v: %v", b.ID(), err)
		}
		b = member(t, node.StoreMemory, dirs[1])
		settled(t, 2, a, b)
		for range 2 { // the second time there is nothing to be done
			if u, err = b.Operator().FinishUpgrade(t.Context(), api.FinishUpgradeRequest{FeatureLevel: topology.MaxFeatureLevel}); err != nil || u.FeatureLevel != topology.MaxFeatureLevel || u.NextLevel != u.FeatureLevel {
				t.Fatalf("%+v, %v", u, err)
			}
		}
		settled(t, 2, a, b) // they know of it, and are connected
		until := time.Now().Add(patience)
		for i, dir := range dirs { // each notes it when it has heard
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
