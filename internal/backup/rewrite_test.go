package backup

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A client has renamed a key within a group, and a recovery has left its bucket suspect. The group never had both keys.
func TestSuspectGroupKeepsOneState(t *testing.T) {
	c, path := newCluster(1), t.TempDir()
	c.mustBackUp(t, path)
	renamed := c.keys[hashOf(0)]
	renamed.Key = []byte("renamed")
	c.keys[hashOf(0)] = renamed
	d, err := Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	run := &Updater{Source: c.source(), Dir: d, Workers: 1}
	bucket := int(renamed.Hash >> 60)
	hashes := BucketRange(bucket, parts)
	run.DataLoss = []Gap{{First: hashes.First, Last: hashes.Last, Bucket: bucket, Cause: GapSuspect}}
	if err := errors.Join(run.Update(t.Context()), d.Close()); err != nil {
		t.Fatal(err)
	}
	it := d.NewIterator()
	it.OnGap = func(*Gap) {}
	var keys []string
	for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, string(k.Key))
	}
	if !slices.Equal(keys, []string{"key0"}) {
		t.Errorf("the backup has %q", keys)
	}
}

const earlierKeys = "0..max 1:a=old 12:b=old 12:c=old 15:d=old 25:e=old"

// listKeysAndGaps returns the keys of a directory, followed by its Gaps.
func listKeysAndGaps(t *testing.T, path string) (string, []Problem) {
	it, gaps := openIterator(t, path), ""
	it.OnGap = func(g *Gap) { gaps += " " + formatGap(g) }
	keys, corruption := listKeys(t, it)
	return strings.TrimSpace(keys + gaps), corruption.Problems
}

// The keys of a Gap come from the earlier backup. The keys of one hash come either from there or from the cluster.
func TestGapsKeepEarlierKeys(t *testing.T) {
	path := t.TempDir()
	for _, test := range []struct {
		earlier, loss, response, want string
		changed, removed              int64
	}{
		{
			earlierKeys, "", "1:a=new unavailable/10..19 26:f=new",
			"1:a=new 12:b=old 12:c=old 15:d=old 26:f=new saved/10..19", 2, 0,
		},
		{"", "", "1:a=new unavailable/10..19 13:g=new", "1:a=new 13:g=new unavailable/10..19", 2, 0},
		{ // Too few replicas have supplied the keys after each Gap
			earlierKeys, "", "unavailable/10..19 12:b=new 12:x=new 13:g=new 13:h=new unavailable/20..29 25:e=new",
			"12:b=old 12:c=old 15:d=old 25:e=old 13:g=new 13:h=new saved/10..19 saved/20..29", 2, 0,
		},
		{earlierKeys, "", "unreadable/15..15", "15:d=old saved/15..15", 0, 4},
		{earlierKeys, "", "12:b=new unavailable/12..19", "12:b=new 15:d=old saved/12..19", 1, 3},
		{earlierKeys, "", "unreadable/12..12 12:c=new", "12:c=new saved/12..12", 1, 4},
		{
			earlierKeys, "suspect/10..19", "1:a=new 12:b=new 13:g=new",
			"1:a=new 12:b=old 12:c=old 15:d=old 13:g=new saved/10..19", 2, 0,
		},
		{earlierKeys, "lost/20..29", "unavailable/20..29", "25:e=old saved/20..29 saved/20..29", 0, 4},
		{
			"0..max 25:e=old unavailable/0..10 saved/20..29", "", "unavailable/10..19 unavailable/20..29",
			"25:e=old unavailable/10..19 saved/20..29", 0, 0,
		},
		{"0..max 25:e=old saved/20..29", "", "25:e=new 25:f=new", "25:e=new 25:f=new", 2, 0},
	} {
		f, _ := newBackup(test.earlier)
		f["part-00009.00001"] = nil // An unlisted file may hold keys of a Gap
		u := &Updater{Source: newScriptedSource("0..max " + test.response)}
		if test.earlier == "" {
			f = nil
		}
		if test.loss != "" {
			u.DataLoss = []Gap{*scanGap(test.loss)}
		}
		must(t, update(t, u, f.overwrite(t, path)))
		if got, problems := listKeysAndGaps(t, path); got != test.want || len(problems) > 0 {
			t.Errorf("%+v: got %q and the problems %q", test, got, problems)
		}
		count := func(script string) int64 { return int64(strings.Count(script, "=")) }
		want := KeyCounts{count(test.earlier), count(test.want), test.changed, test.removed}
		_, _, keys, size := u.Progress()
		if u.KeyCounts() != want || keys != count(test.response) || size != keys*int64(len("anew")) {
			t.Errorf("%+v: counted %+v, and read %d keys with %d bytes", test, u.KeyCounts(), keys, size)
		}
		hasGaps := strings.Contains(test.want, "/")
		isKept := f == nil || exists(path, "part-00009.00001")
		if u.Dir.Manifest.Complete == hasGaps || len(u.Gaps.Groups()) > 0 != hasGaps || isKept != hasGaps {
			t.Errorf("%+v: got the gaps %+v and the files %s", test, u.Gaps.Groups(), listEntries(t, path))
		}
		checkAllClosed(t, path)
	}
}

// A damaged file is replaced, unless it may hold the last copy of the keys in a Gap.
func TestDamagedFileIsKeptForGaps(t *testing.T) {
	const withGap = "1:a=new unavailable/10..19"
	truncated := encodeScript(headerOf(firstFile), earlierKeys+" cut")
	truncate := func(path string) error { return os.WriteFile(path, truncated, 0o600) }
	linkToItself := func(path string) error { return errors.Join(os.Remove(path), os.Symlink(path, path)) }
	for name, test := range map[string]struct {
		damage      func(path string) error
		isDuringRun bool
		response    string
		want        string // Empty if the file is kept
	}{
		"no gap":           {truncate, false, "1:a=new", "1:a=new"},
		"truncated":        {truncate, false, withGap, ""},
		"truncated later":  {truncate, true, withGap, ""},
		"cannot be opened": {linkToItself, false, withGap, ""},
		"empty":            {func(path string) error { return os.Truncate(path, 0) }, false, withGap, withGap},
		"missing":          {os.Remove, false, withGap, withGap},
	} {
		f, _ := newBackup(earlierKeys + " saved/10..19")
		path, u := f.write(t), &Updater{Source: newScriptedSource("")}
		if !test.isDuringRun {
			must(t, test.damage(filepath.Join(path, firstFile)))
		}
		u.Send = func(_ context.Context, _ string, _ *Request) (_ io.ReadCloser, err error) {
			if test.isDuringRun {
				err = test.damage(filepath.Join(path, firstFile))
			}
			return respond("0..max " + test.response), err
		}
		must(t, update(t, u, path))
		isKept, reported, other := test.want == "", u.Repaired, u.Unrepaired
		if isKept {
			reported, other = other, reported
		}
		if exists(path, firstFile) != isKept || !matchesProblems(reported, firstFile) || len(other) > 0 {
			t.Errorf("%s: the files are %s; repaired %q but not %q",
				name, listEntries(t, path), u.Repaired, u.Unrepaired)
		}
		got, _ := listKeysAndGaps(t, path)
		if counts := u.KeyCounts(); isKept && counts.Total != counts.Previous || !isKept && got != test.want {
			t.Errorf("%s: got %q and the counts %+v", name, got, counts)
		}
	}
}
