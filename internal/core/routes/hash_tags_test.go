package routes

import "testing"

func TestRecordOfFollowsTheLongestPrefix(t *testing.T) {
	table := &Table{Namespaces: []Namespace{{Prefix: "a:", HashTags: true}, {Prefix: "a:plain:"}}}
	for key, want := range map[string]string{"a:{t}1": "a: {t}", "a:plain:{t}": "a:plain:{t}", "b:{t}": "b:{t}"} {
		if got := table.RecordOf([]byte(key)); string(got) != want {
			t.Errorf("%q is routed as %q, want %q", key, got, want)
		}
	}
}
