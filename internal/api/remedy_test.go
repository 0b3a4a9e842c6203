package api

import (
	"fmt"
	"strings"
	"testing"
)

func TestAdviceWithoutManagerQuorum(t *testing.T) {
	for name, s := range map[string]Survival{
		"nodes down":   {Back: []Return{{"n", 1, 1}}, Owing: []string{"m"}},
		"buckets lost": {Lost: 3, Moving: 1},
	} {
		s.Managers = Managers{Nodes: []string{"n"}, Spare: -1}
		text := fmt.Sprint(s.Say())
		if strings.Contains(text, "--give-up-lost") || !strings.Contains(text, "restore a backup into a new cluster") {
			t.Errorf("%s: want advice to restore a backup and no --give-up-lost, got %s", name, text)
		}
	}
}
