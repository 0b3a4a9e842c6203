package cli

import "testing"

func TestStatusExitCodeForClockSkewAndSplitClusters(t *testing.T) {
	for _, c := range []struct {
		fields, stdout, stderr string
		code                   int
	}{
		{`"problem":"clock skew","clock":{"verified":true,"offset_seconds":3600}`, "system clock +3600.000 s", "", 0},
		{`"problem":"to merge the clusters","foreign_join_addresses":["db2:11011"]`, "to merge the clusters", "another cluster at db2:11011", 1},
	} {
		s := newTestApp()
		address := site(t, 200, `{"ready":true,"state":"serving","version":"1",`+c.fields+`}`)
		if code := s.run("status", "--verbose", "--http", address); code != c.code {
			t.Errorf("%s: exit code %d, want %d", c.fields, code, c.code)
		}
		checkContains(t, "stdout", s.out.String(), "PROBLEM", c.stdout)
		checkContains(t, "stderr", s.err.String(), c.stderr)
	}
}
