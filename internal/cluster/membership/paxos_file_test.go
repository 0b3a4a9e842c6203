package membership

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"unkai/internal/core/paxos"
	"unkai/internal/peer/positions"
	"unkai/internal/store/datadir"
)

func TestVotesSurviveLossOfTheirFile(t *testing.T) {
	const (
		promised = `{"epoch":5,"promised":{"counter":1}}`
		accepted = `{"epoch":5,"promised":{"counter":1},"accepted":{"counter":1}}`
		later    = `{"epoch":6}`
	)
	for name, tc := range map[string]struct {
		change func(datadir.File) error
		want   string
	}{
		"deleted":                       {func(f datadir.File) error { return os.Remove(string(f)) }, accepted},
		"older copy":                    {func(f datadir.File) error { return f.Save([]byte(promised)) }, accepted},
		"written by an earlier release": {func(f datadir.File) error { return f.Save([]byte(later)) }, later},
		"torn mirror":                   {func(f datadir.File) error { return os.Truncate(string(f.Mirror()), 9) }, accepted},
		"reset by a recovery":           {datadir.File.Remove, ""},
	} {
		f := paxosFile{
			file: datadir.File(filepath.Join(t.TempDir(), "decree")), positions: new(positions.Tracker),
			log: slog.New(slog.DiscardHandler),
		}
		if err := f.Save([]byte(accepted)); err != nil {
			t.Fatal(err)
		}
		if err := tc.change(f.file); err != nil {
			t.Fatal(err)
		}
		var state, want paxos.State
		got, err := f.Load()
		_, _ = json.Unmarshal(got, &state), json.Unmarshal([]byte(tc.want), &want) // Either may be empty
		if !reflect.DeepEqual(state, want) {
			t.Errorf("%s: got %s (%v), want %s", name, got, err, tc.want)
		}
	}
}
