package stat

import (
	"encoding/json"
	"maps"
	"reflect"
	"testing"
)

func TestFormatsFollowFromOneDeclaration(t *testing.T) {
	var s Set
	s.Add(int64(7)).JSON("store.items").Stats("curr_items").Info("Memory", "keys").Metric("store_items", "Items.")
	s.Add(true).JSON("store.full").StatsIn("cluster", "full")
	want := map[string][]Line{
		"": {{"curr_items", "7"}}, "cluster": {{"full", "1"}}, InfoSection: {{"Memory/keys", "7"}},
	}
	if got := s.Sections(); !reflect.DeepEqual(got, want) {
		t.Errorf("the lines are %v", got)
	}
	if got, err := json.Marshal(s.Object()); string(got) != `{"store":{"full":true,"items":7}}` {
		t.Errorf("the JSON is %s: %v", got, err)
	}
	if s[0].Name != "unkai_store_items" || s[0].Number() != 7 || s[1].Name != "" {
		t.Errorf("the metrics are %+v and %+v", s[0], s[1])
	}
}

func TestCombine(t *testing.T) {
	var s Set
	rules := map[string]Rule{"total": Total, "max": Highest, "keys": PerKey, "a": Capacity, "b": Capacity}
	for key, rule := range rules {
		s.Add(0).Sum(key, rule)
	}
	nodes := []Terms{{"total": 1, "max": 5, "keys": 10, "a": 4, "b": 4}, {"total": 2, "max": 3, "keys": 12, "a": 8}}
	want := Terms{"total": 3, "max": 5, "keys": 11, "a": 6, "b": 0}
	if got := s.Combine(nodes, 0.5).Terms(); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
