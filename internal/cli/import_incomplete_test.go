package cli

import (
	"strings"
	"testing"
)

func TestImportKumofsNamesTheCause(t *testing.T) {
	at := startNode(t).ClientAddr().String()
	for _, test := range []struct {
		args    string
		code    int
		message string
	}{
		{"not-kumofs.tch", exitFailed, "not a kumofs file"},
		{"kumofs-truncated.tch --flags", exitFailed, "truncated"},
		{"kumofs-flags-only.tch --expire", exitFailed, "--expire"},
		{"kumofs-flags-only.tch --flags --expire", exitFailed, "--expire"},
		{"kumofs-flags-only.tch --flags --key-prefix wrong:", exitFailed, "--key-prefix"},
		{"kumofs-flags-only.tch", exitOK, "zero byte"},
		{"kumofs-flags-only.tch --flags", exitOK, ""},
	} {
		for _, mode := range []string{"--print", "--endpoint=" + at} {
			s := newTestApp()
			if code := s.run(strings.Fields("import kumofs " + mode + " ../../internal/migrate/kumofs/testdata/" + test.args)...); code != test.code {
				t.Errorf("%s %s: exit code %d, want %d: %s", test.args, mode, code, test.code, s.err.String())
			}
			checkContains(t, test.args, strings.Join(strings.Fields(s.err.String()), " "), test.message)
		}
	}
}

func TestImportKeepsDistantExpiry(t *testing.T) {
	n := startNode(t)
	const line = `{"key":"far","value":"x","expires":"2150-01-01T00:00:00Z"}` + "\n"
	runImport(t, exitOK, line, "json", "-", "--endpoint", n.ClientAddr().String())
	s := newTestApp()
	if code := s.run("export", "--http", n.HTTPAddr().String()); code != exitOK || s.out.String() != line {
		t.Errorf("exit code %d: %s%s", code, s.out.String(), s.err.String())
	}
}

func TestImportFailsWhenSiblingsAreDropped(t *testing.T) {
	a, s := runImport(t, exitFailed, `{"key":"k","value":"a","siblings":[{"value":"b"}]}`, "json", "-", "--endpoint", startNode(t).ClientAddr().String())
	if a.WithoutSiblings != 1 {
		t.Errorf("%+v", a)
	}
	checkContains(t, "stderr", s.err.String(), "siblings")
}
