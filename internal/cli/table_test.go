package cli

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

// Unprintable characters are quoted, so they cannot break a table.
func TestTablesQuote(t *testing.T) {
	n := &api.NodeList{Nodes: []api.Node{{ID: "01", Zone: "a\nb"}, {ID: "02", Zone: "Köln 1"}, {ID: "03", Zone: "\xff"}}}
	got := VerboseNodeList(n)
	if strings.Count(got, "\n") != 6 || !strings.Contains(got, `"a\nb"  `) || !strings.Contains(got, " Köln 1  ") || !strings.Contains(got, `"\xff"  `) {
		t.Errorf("%s", got)
	}
	if got := Status(&api.Status{Zone: "a\nb"}, nil, false, true); !strings.Contains(got, `"a\nb"`+"\n") {
		t.Errorf("%s", got)
	}
}
