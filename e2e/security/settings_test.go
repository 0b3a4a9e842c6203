package security

import (
	"regexp"
	"slices"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

var ignoredSetting = regexp.MustCompile(`(--\S+ \S+ )+is`)

func TestStatusReportsIgnoredClusterSettings(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16", "--r", "1", "--w", "1"}}
	c.GrowTo(1)
	node := c.Members[0]
	for _, test := range []struct{ flags, want []string }{
		{nil, nil},
		{[]string{"--buckets", "16", "--r", "1", "--w", "1"}, nil},
		{[]string{"--r", "2", "--w", "2"}, []string{"--n 3 --r 2 --w 2 is"}}, // The default values, but given
		{[]string{"--buckets", "32", "--auto-replace", "1h"}, []string{"--auto-replace 1h0m0s is", "--buckets 32 is"}},
	} {
		c.Flags = test.flags
		c.SwitchBinary(0, "")
		var got []string
		for _, f := range c.AwaitStatus(node).Findings {
			if f.Code == "setting_ignored" && f.Severity == api.SeverityWarning {
				got = append(got, ignoredSetting.FindAllString(f.Fact, -1)...)
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, test.want) {
			t.Errorf("%v: the status reports %q, want %q", test.flags, got, test.want)
		}
	}
}
