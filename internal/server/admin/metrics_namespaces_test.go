package admin

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/api"
)

// The metrics stay valid and add up for any number of namespaces with any prefixes.
func TestNamespaceLabelsAreBounded(t *testing.T) {
	s := servingStatus()
	s.Namespaces = []api.Namespace{{Keys: 1}, {Prefix: "\"a\\\xff", Keys: 1}, {Prefix: `b"\`, Keys: 1}}
	for i := range 997 {
		s.Namespaces = append(s.Namespaces, api.Namespace{Prefix: fmt.Sprintf("c%03d:", i), Keys: 1})
	}
	all, err := newRegistry(func() api.Status { return s }).Gather()
	if err != nil {
		t.Fatal(err)
	}
	sum, labels := 0.0, []string{}
	for _, family := range all {
		if family.GetName() != "unkai_namespace_keys" {
			continue
		}
		for _, m := range family.GetMetric() {
			sum += m.GetGauge().GetValue()
			labels = append(labels, m.GetLabel()[0].GetValue())
		}
	}
	text := strings.Join(labels, "\n")
	if sum != 1000 || len(labels) != maxNamespaceLabels+2 || !strings.Contains(text, otherKeys+"\n") || !strings.Contains(text, `b"\`+"\n") {
		t.Errorf("%v keys in %d: %s", sum, len(labels), text)
	}
}
