package status

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

func TestSettingsThatChangeRepliesAreCompared(t *testing.T) {
	process := func(id, nonAtomic, prefix string) processSettings {
		return processSettings{api.NodeSubject(id), map[string]string{"redis-non-atomic": nonAtomic, "prefix": prefix}}
	}
	got := compareSettings([]processSettings{
		process("a", "true", ""), process("b", "false", ""), process("c", "true", ""),
		process("another application", "false", "x:"), {subject: api.NodeSubject("an earlier release")},
	})
	const want = `node b: --redis-non-atomic is "false" here, but "true" on 2 other nodes;`
	if len(got) != 1 || !strings.HasPrefix(got[0].Describe(), want) {
		t.Errorf("got %+v", got)
	}
}
