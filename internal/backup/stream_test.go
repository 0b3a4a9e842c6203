package backup

import (
	"bytes"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
)

// buildStream returns a stream of a backup with the given ID and number of parts. Each word is a section: M for the
// manifest, or the number of a part. A part has one key, whose name is that number. A word may end with a fault.
func buildStream(id uint64, parts int, sections string) (stream []byte) {
	for word := range strings.FieldsSeq(sections) {
		name, fault, _ := strings.Cut(word, "/")
		h := Header{Format: storedFormat, Cluster: "a", Parts: parts, BackupID: id, ID: id, AuthRequired: true}
		h.Part, _ = strconv.Atoi(name)
		hashes := partRange(h.Part, parts)
		script := fmt.Sprintf("%s %d:%s=", formatRange(hashes), hashes.First, name)
		if name == "M" {
			h.Part, h.Settings, script = manifestPart, &Settings{N: 3}, "cut"
		}
		switch fault {
		case "foreign":
			h.BackupID++
		case "file":
			h.Name = firstFile
		case "newer":
			h.Format = newestFormat + 1
		}
		data := encodeScript(h, script)
		switch fault {
		case "header":
			data[frameHeader] ^= 1
		case "range":
			data[frameOffsets(data)[1]+frameHeader] ^= 1
		case "cut":
			data = data[:len(data)-1]
		}
		stream = append(stream, data...)
	}
	return stream
}

func TestStreamNamesEachProblem(t *testing.T) {
	const noHeader = "stream: corrupt, or not an Unkai backup"
	for _, test := range []struct {
		id                       uint64 // 0 in formats 1 and 2
		parts                    int
		sections, keys, problems string
	}{
		{3, 4, "M 0 1 2 3", "0123", ""},
		{3, 4, "M 3 1 0 2", "0123", ""},
		{0, 4, "0 1 2 3", "0123", ""},
		{3, 4, "", "", "stream: empty"},
		{3, 1, "M", "", "part 0 of 1 is missing"},
		{3, 4, "M", "", "parts 0 to 3 of 4 are missing"},
		{3, 4, "M 0 2", "02", "part 1 of 4 is missing; part 3 of 4 is missing"},
		{3, 4, "M 2 3", "23", "parts 0 to 1 of 4 are missing"},
		{3, 2, "0 1", "01", "the manifest is missing"},
		{3, 2, "M 0 0 1", "01", "part 0 is repeated"},
		{0, 2, "2 0 1", "01", "part 2 is repeated or misplaced"},
		{3, 2, "M 0 M 1", "01", "a manifest is repeated"},
		{3, 2, "M 0 1 2 -2", "01", "part 2 is repeated or misplaced; part -2 is repeated or misplaced"},
		{3, 2, "M 0/foreign 1", "1", "part 0 belongs to another backup; part 0 of 2 is missing"},
		{3, 2, "0/file", "", "restore the directory instead"},
		{3, 2, "M/header", "", "decompress it first"},
		{3, 2, "M/cut", "", "decompress it first"},
		{3, 2, "M/newer", "", "stream: backup format 6 needs a newer release"},
		{3, 2, "M/header 0 1", "01", "decompress it first; the manifest is missing"},
		{3, 2, "M 0/header 1", "01", noHeader + "; part 0 of 2 is missing"},
		{3, 2, "M 0 1/header", "01", "after part 0: corrupt; part 1 of 2 is missing"},
		{3, 2, "M 0 1 M/header", "01", "after part 1: corrupt"},
		// Without an ID, nothing shows that the frames after a corrupt header belong to the backup.
		{0, 2, "0 1/header", "0", "after part 0: corrupt; part 1 of 2 is missing"},
		{3, 2, "M 0/range 1", "01", "part 0: corrupt: checksum mismatch"},
		{3, 2, "M 0/cut 1/range", "01", "part 0: corrupt; part 1: corrupt"},
		{3, 2, "M 0/range 1/header", "01", "part 0: corrupt; after part 0: corrupt; part 1 of 2 is missing"},
	} {
		stream := buildStream(test.id, test.parts, test.sections)
		keys, corruption := listKeys(t, NewStreamIterator("stream", bytes.NewReader(stream)))
		names := ""
		for word := range strings.FieldsSeq(keys) {
			names += string(scanKey(word).Key)
		}
		if names != test.keys || !matchesProblems(corruption.Problems, test.problems) {
			t.Errorf("%+v: got the keys %q and the problems %q", test, names, corruption.Problems)
		}
		isCompressed := strings.Contains(corruption.Error(), "decompress")
		if isCompressed != strings.Contains(test.problems, "decompress") {
			t.Errorf("%+v: wrong advice in %q", test, corruption.Problems)
		}
	}
}

// The loss of the manifest must not turn authentication off. A manifest without data is not trusted.
func TestStreamSettings(t *testing.T) {
	for _, test := range []struct {
		id       uint64
		sections string
		want     *Settings
	}{
		{3, "M 0", &Settings{N: 3}},
		{3, "0", &Settings{ManifestLost: true, AuthRequired: true}},
		{0, "0", nil},
		{3, "M 0/foreign", nil},
	} {
		it := NewStreamIterator("stream", bytes.NewReader(buildStream(test.id, 1, test.sections)))
		if !reflect.DeepEqual(it.Settings, test.want) {
			t.Errorf("%q with the ID %d: got %+v, want %+v", test.sections, test.id, it.Settings, test.want)
		}
	}
}

func TestStreamRecordsKeysAndGaps(t *testing.T) {
	s := newScriptedSource("0..max 1:a=x unavailable/10..19 20:b=y")
	var stream bytes.Buffer
	must(t, s.WriteStream(t.Context(), &stream, []byte("prefix"), nil))
	manifest, err := NewReader(bytes.NewReader(stream.Bytes()))
	must(t, err)
	it := NewStreamIterator("stream", &stream)
	keys, corruption := listKeys(t, it)
	if keys != "1:a=x 20:b=y" || !matchesProblems(corruption.Problems, "bucket 1: unavailable") {
		t.Errorf("got %q and the problems %q", keys, corruption.Problems)
	}
	if manifest.Header.Format != newestFormat || it.Cluster != "a" || string(it.Prefix) != "prefix" || it.TakenAt == 0 {
		t.Errorf("the manifest is %+v, and the iterator %+v", manifest.Header, it)
	}
	if s.StreamedKeys() != 2 || len(s.Gaps.Groups()) != 1 {
		t.Errorf("the source reports %d keys and the gaps %+v", s.StreamedKeys(), s.Gaps.Groups())
	}
}

func TestFailedStreamIsAnError(t *testing.T) {
	failEachCall(t, func(f *fault) error {
		return newScriptedSource("0..max 1:a=big").WriteStream(t.Context(), f, nil, nil)
	})
	var stream bytes.Buffer
	err := newScriptedSource("error").WriteStream(t.Context(), &stream, nil, nil)
	if _, corruption := listKeys(t, NewStreamIterator("stream", &stream)); err == nil || len(corruption.Problems) == 0 {
		t.Errorf("a node has failed, but the error is %v and the problems are %q", err, corruption.Problems)
	}
}
