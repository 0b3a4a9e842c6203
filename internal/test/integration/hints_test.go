package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

func TestDamagedHintsAreReportedUntilAcknowledged(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	c := newDiskCluster(t, [3]string{t.TempDir(), t.TempDir(), t.TempDir()})
	c.startNodes(0, 1, 2)
	c.await(c.checkReplicated)
	if _, err := c.nodes[0].Operator().SetNamespace(t.Context(), api.NamespaceRequest{Action: "set", Prefix: eventualPrefix, R: 1, W: 1}); err != nil {
		t.Fatal(err)
	}
	c.await(func() error {
		_, err := os.Stat(filepath.Join(c.dirs[0], "synced-hints"))
		return err
	})
	for _, damage := range []string{"delete", "truncate", "zero", "flip"} {
		if got := c.nodes[0].Status().HintLoss; len(got) > 0 {
			t.Fatalf("before the damage %q, the status has %v", damage, got)
		}
		c.stopNodes(0)
		damageFiles(t, c.dirs[0], "", "hints/*", damage)
		c.startNodes(0)
		c.await(func() error {
			if len(c.nodes[0].Status().HintLoss) == 0 {
				return fmt.Errorf("the damage %q is not reported", damage)
			}
			return nil
		})
		c.stopNodes(0)
		c.startNodes(0)
		c.await(c.checkConnected)
		if loss, err := c.nodes[0].Recoverer().AcknowledgeLoss(t.Context()); err != nil || len(loss.Hints) != 1 {
			t.Fatalf("%s: acknowledged %v, %v", damage, loss.Hints, err)
		}
	}
}
