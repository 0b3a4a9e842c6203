package topology

import (
	"reflect"
	"testing"
)

// Nodes of different releases must compute the same digest, which depends on the order of the keys.
func TestHeadKeepsAllKeysInOrder(t *testing.T) {
	const text = `{"epoch":1,"cluster":2,"buckets":3,"n":4,"r":5,"w":6,"nodes":[],"managers":[7],"seats":8,` +
		`"flushed":9,"flush_at":10,"flushed_prefixes":[{"prefix":"YQ==","epoch":11}],"prefix_flush_epoch":12,` +
		`"scheduled_flushes":[{"prefix":"Yg==","at":13}],"late":{"seats":14,"after":15},"late_epoch":16,"write_bounds":[{"seats":2,"epoch":9}],"removed":[17],` +
		`"job":` + emptyJobText + `,"history":[` + emptyJobText + `],"jobs":18,"throttle":19,"auto_replace":20,"level":21,` +
		`"namespaces":[{"prefix":"Yw==","r":1,"w":1}],"regimes":22,"cache_epoch":23,"users":[{"name":"u","can":"read"}],"users_only":true,` +
		`"admitted_hosts":["10.0.0.7"],` +
		`"indexes":[{"number":24,"prefix":"ZA==","field":"f"}],"index_numbers":25,` +
		`"recovery":{"id":26,"number":27,"fenced":[28]},"data_loss":{"lost":"AQ=="},"home_node":29}`
	top, err := decodeHead([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := top.encodeHead(); err != nil || string(got) != text {
		t.Errorf("got %s, %v\nwant %s", got, err, text)
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Topology]()) {
		if f.IsExported() && f.Name != "ReplicaSets" && reflect.ValueOf(*top).FieldByIndex(f.Index).IsZero() {
			t.Errorf("add the field %s to encodeHead and to this test", f.Name)
		}
	}
}

const emptyJobText = `{"id":0,"kind":"","begun":0,"planned":{"buckets":0,"replicas":0,"bytes":0},"moved":{"buckets":0,"replicas":0,"bytes":0}}`
