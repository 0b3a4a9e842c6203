package records

import (
	"bytes"
	"errors"
	"io"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"unkai/internal/test/testenv"
)

func TestLineEndings(t *testing.T) {
	for _, end := range []string{"\n", "\r\n", "\r"} {
		file := strings.Join([]string{`{"key":"a","value":"1"}`, "", "bad", "\ufeff" + `{"key":"b","value":"2"}`}, end)
		r := NewReader(iotest.OneByteReader(strings.NewReader(file)))
		a, errA := r.Read()
		_, bad := r.Read()
		b, errB := r.Read()
		_, last := r.Read()
		if errA != nil || errB != nil || string(a.Key)+string(b.Key) != "ab" || bad == nil || !strings.HasPrefix(bad.Error(), "line 3:") || !errors.Is(last, io.EOF) {
			t.Errorf("%q: %v, %v, %v, %v", end, errA, bad, errB, last)
		}
	}
}

type endlessLine struct{}

func (endlessLine) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = 'x'
	}
	return len(p), nil
}

func TestLongLinesUseBoundedMemory(t *testing.T) {
	testenv.SkipIfShort(t)
	for start, test := range map[string]struct {
		size, limit int64
		err         string
	}{
		"[": {32 << 20, 4 << 20, "JSON array"},
		"{": {maxContent + 32<<20, maxContent + 8<<20, "too long"},
	} {
		r := NewReader(io.MultiReader(strings.NewReader(start), io.LimitReader(endlessLine{}, test.size), strings.NewReader("\n"+`{"key":"k","value":"v"}`)))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := r.Read()
		runtime.ReadMemStats(&after)
		if used := int64(after.TotalAlloc - before.TotalAlloc); err == nil || !strings.Contains(err.Error(), test.err) || used > test.limit {
			t.Errorf("%s: allocated %d bytes: %v", start, used, err)
		}
		if _, err := r.Read(); err != nil {
			t.Errorf("%s: the next line: %v", start, err)
		}
	}
}

func TestLongValueAndLastExpiryRoundTrip(t *testing.T) {
	want := &Record{Key: []byte("k"), Value: bytes.Repeat([]byte(" \x01 "), 300<<10), Expiry: math.MaxInt64}
	got, errs := readAll(t, string(AppendJSON(nil, want)))
	if len(got) != 1 || !bytes.Equal(got[0].Value, want.Value) || got[0].Expiry != maxExpiry {
		t.Errorf("%d records, errors %q", len(got), errs)
	}
}

func TestUnpairedSurrogateInUTF16IsRejected(t *testing.T) {
	file := "\xff\xfe"
	for _, c := range `{"key":"k","value":"?"}` {
		file += string(c) + "\x00"
	}
	if got, errs := readAll(t, strings.Replace(file, "?\x00", "\x00\xdc", 1)); len(got) != 0 || len(errs) != 1 {
		t.Errorf("%d records, errors %q", len(got), errs)
	}
}
