package cli

import "testing"

func TestUpgrade(t *testing.T) {
	const (
		mixed = `{"level":1,"next":2,"nodes":[{"node":"aa","peer":"10.0.0.1:11011","version":"0.2.0","level":2},{"node":"bb","peer":"10.0.0.2:11011","level":1}]}`
		away  = `{"level":1,"next":2,"nodes":[{"node":"aa","peer":"10.0.0.1:11011","version":"0.2.0","level":2},{"node":"bb","peer":"10.0.0.2:11011","level":0}]}`
		ready = `{"level":1,"next":2,"nodes":[{"node":"aa","peer":"10.0.0.1:11011","version":"0.2.0","level":2}]}`
		done  = `{"level":2,"next":2,"nodes":[{"node":"aa","peer":"10.0.0.1:11011","version":"0.2.0","level":2}]}`
	)
	for _, test := range []struct {
		name, page, in string
		args           []string
		code, finished int
		want           []string
	}{
		{"mixed", mixed, "", nil, 0, 0, []string{"aa", "0.2.0", "earlier", "1 of 2 nodes run an earlier release"}},
		{"away", away, "", nil, 0, 0, []string{"is unreachable: start it or detach it"}},
		{"ready", ready, "", nil, 0, 0, []string{"unkai upgrade finish"}},
		{"done", done, "", nil, 0, 0, []string{"no upgrade is pending"}},
		{"finish too early", mixed, "", []string{"finish"}, 3, 0, []string{"1 of 2 nodes"}},
		{"yes too early", mixed, "", []string{"finish", "--yes"}, 3, 1, []string{"1 of 2 nodes"}},
		{"node returns after the check", away, "", []string{"finish"}, 3, 0, []string{"is unreachable"}},
		{"declined", ready, "n\n", []string{"finish"}, 1, 0, nil},
		{"agreed", ready, "y\n", []string{"finish"}, 0, 1, []string{"the upgrade is finished"}},
		{"yes", ready, "", []string{"finish", "--yes"}, 0, 1, []string{"the upgrade is finished"}},
		{"json", ready, "", []string{"finish", "--json", "--yes"}, 0, 1, []string{`{"level":2`}},
		{"json without yes", ready, "", []string{"finish", "--json"}, 2, 0, nil},
		{"finished already", done, "", []string{"finish"}, 0, 1, []string{"no upgrade is pending"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := startFakeNode(t, func(path, body string, _ int) (int, string) {
				switch {
				case path == "GET /v1/upgrade":
					return 200, test.page
				case path != "POST /v1/upgrade" || body != `{"level":2}`:
					t.Errorf("%s %s", path, body)
				case test.page == mixed:
					return 409, "not now: node bb (10.0.0.2:11011) runs an earlier release"
				}
				return 200, done
			})
			s := newTestApp()
			s.in, s.terminal = test.in, true
			if code := s.run(append(append([]string{"upgrade"}, test.args...), "--http", f.address)...); code != test.code {
				t.Errorf("exit code %d: %s", code, s.err.String())
			}
			checkContains(t, "stdout", s.out.String(), test.want...)
			if n := f.countRequests("POST"); n != test.finished {
				t.Errorf("got %d finish requests", n)
			}
		})
	}
	// A node of the first release lacks the route.
	s := newTestApp()
	if code := s.run("upgrade", "--http", startFakeNode(t, func(string, string, int) (int, string) { return 404, "" }).address); code != 1 {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "it runs an earlier release")
}

func TestUpgradeShowsMixedReleasesOfOneLevel(t *testing.T) {
	const current = `{"node":"aa","version":"0.10.0","level":2}`
	for want, rest := range map[string]string{
		"1 of 2 nodes run an earlier release": `,{"node":"bb","version":"0.9.1","level":2}]`,
		"the gateways above":                  `],"old_gateway_list":[{"report":{"host":"app1","version":"0.9.1"}}]`,
	} {
		address := serveRoute(t, "/v1/upgrade", 200, `{"level":2,"next":2,"nodes":[`+current+rest+`}`)
		checkContains(t, "the output", runExpecting(t, exitOK, "upgrade", "--http", address), want, "earlier 0.9.1")
	}
}
