package api

import (
	"fmt"
	"strings"
	"testing"
)

func TestAdviceWithoutManagerQuorum(t *testing.T) {
	for name, s := range map[string]FaultTolerance{
		"nodes down":   {Recoveries: []NodeRecovery{{"n", 1, 1}}, HandoffPending: []string{"m"}},
		"buckets lost": {LostBuckets: 3, Migrating: 1},
	} {
		s.Managers = ManagerQuorum{Nodes: []string{"n"}, Spare: -1}
		text := fmt.Sprint(s.Describe())
		if strings.Contains(text, "--give-up-lost") || !strings.Contains(text, "restore a backup into a new cluster") {
			t.Errorf("%s: want advice to restore a backup and no --give-up-lost, got %s", name, text)
		}
	}
}
