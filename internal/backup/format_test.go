package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"unkai/internal/core/kv"
)

// everyFrame has each kind of frame directly after a key.
const everyFrame = "changed/9:a=1 deleted/8:b= 0..7 0:c=x 0:d= progress/1 1:e=y unavailable/2..3 4:f=z 7:g=cas " +
	"8..max max:h=w"

// readScript returns the script of a part. It formats the keys at the end, so it relies on their staying valid.
// Each callback returns callbackErr, after which reading continues.
func readScript(in io.Reader, callbackErr error) (string, error) {
	r, err := NewReader(in)
	if err != nil {
		return "", err
	}
	var words []string
	keys, unreported := map[int]*kv.Listed{}, false
	add := func(word string) error {
		words, unreported = append(words, word), callbackErr != nil
		return callbackErr
	}
	r.OnRange = func(r Range) error { return add(formatRange(r)) }
	r.OnProgress = func(next uint64) error { return add("progress/" + formatHash(next)) }
	r.OnGap = func(g *Gap) error { return add(formatGap(g)) }
	for {
		k, err := r.Next()
		switch {
		case unreported && errors.Is(err, callbackErr):
			unreported = false
			continue
		case unreported:
			return "", errors.New("the error of a callback was dropped")
		case err != nil:
			for i, k := range keys {
				words[i] += formatKey(k)
			}
			return strings.Join(words, " "), err
		}
		keys[len(words)] = k
		switch {
		case r.Deleted:
			words = append(words, "deleted/")
		case r.IsChange:
			words = append(words, "changed/")
		default:
			words = append(words, "")
		}
	}
}

func TestReaderReturnsWhatWasWritten(t *testing.T) {
	for _, id := range []uint64{0, 3} {
		for _, callbackErr := range []error{nil, errInjected} {
			h := Header{Format: Format, ID: id}
			got, err := readScript(bytes.NewReader(encodeScript(h, everyFrame)), callbackErr)
			if got != everyFrame || !errors.Is(err, io.EOF) {
				t.Errorf("ID %d: got %q, %v", id, got, err)
			}
			got, err = readScript(bytes.NewReader(encodeScript(h, everyFrame+" error")), callbackErr)
			if got != everyFrame || !errors.Is(err, clusterError("too few replicas")) {
				t.Errorf("ID %d: got %q, %v before an error frame", id, got, err)
			}
		}
	}
}

func TestWriterReturnsEachWriteError(t *testing.T) {
	for _, script := range []string{everyFrame, "0..9 1:a=big 2:b=x error"} {
		failEachCall(t, func(f *fault) error { return writeScript(f, Header{Format: Format}, script) })
	}
}

// A Reader tells a truncated part from an empty input, from a complete part and from a failed read.
func TestIncompletePartIsAnError(t *testing.T) {
	part := encodeScript(Header{Format: Format}, everyFrame)
	for n := range part {
		want := errTruncated
		if n == 0 {
			want = io.EOF
		}
		got, err := readScript(bytes.NewReader(part[:n]), nil)
		if !errors.Is(err, want) || !strings.HasPrefix(everyFrame, got) {
			t.Fatalf("%d bytes: got %q, %v; want %v", n, got, err, want)
		}
		failing := io.MultiReader(bytes.NewReader(part[:n]), iotest.ErrReader(errInjected))
		if _, err := readScript(failing, nil); !errors.Is(err, errInjected) {
			t.Fatalf("a read fails after %d bytes, but the error is %v", n, err)
		}
	}
	restarted := slices.Concat(encodeScript(Header{Format: Format}, "0..9 cut"), part)
	if _, err := readScript(bytes.NewReader(restarted), nil); !errors.Is(err, errTruncated) {
		t.Errorf("got %v for a part that another one interrupts", err)
	}
}

func TestMissingRepeatedAndReorderedFramesAreDetected(t *testing.T) {
	part := encodeScript(Header{Format: storedFormat, ID: 3}, everyFrame)
	at := append(frameOffsets(part), len(part))
	for i := range len(at) - 2 {
		before, frame, next, rest := part[:at[i]], part[at[i]:at[i+1]], part[at[i+1]:at[i+2]], part[at[i+2]:]
		for how, changed := range map[string][]byte{
			"missing":   slices.Concat(before, next, rest),
			"repeated":  slices.Concat(before, frame, frame, next, rest),
			"reordered": slices.Concat(before, next, frame, rest),
		} {
			if _, err := readScript(bytes.NewReader(changed), nil); errors.Is(err, io.EOF) {
				t.Errorf("frame %d is %s, but the part counts as intact", i, how)
			}
		}
	}
}

// encodeFrame returns a frame of format 1. The text starts with its kind.
func encodeFrame(text string) []byte {
	var b bytes.Buffer
	w := &Writer{w: &b}
	w.startFrame(text[0])
	w.frame = append(w.frame, text[1:]...)
	if err := w.flushFrame(); err != nil {
		panic(err)
	}
	return b.Bytes()
}

func TestHeaderIsValidated(t *testing.T) {
	for frame, want := range map[string]error{
		`H{"format": 1, "parts": 256}`: nil,
		`H{"format": 4}`:               nil,
		`H{"format": 6, "parts": 257}`: newerFormatError(6),
		`H{"format": 0}`:               errNotBackup,
		`H{"format": 1, "parts": 257}`: errNotBackup,
		`H{"format": 1, "parts": "1"}`: errNotBackup,
		`F{"format": 1}`:               errNotBackup,
	} {
		if _, err := NewReader(bytes.NewReader(encodeFrame(frame))); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", frame, err, want)
		}
	}
}

// A valid checksum does not make a frame valid.
func TestMalformedFramesAreRejected(t *testing.T) {
	zeros := func(n int) string { return string(make([]byte, n)) }
	hash, value := zeros(8), zeros(4+8)+"\x01v"
	key := hash + "\x01k\x01" + value
	isValid := map[string]bool{
		"K" + key:                       true,
		"K" + hash + "\x00\x01" + value: false, // The key is empty
		"K" + hash + "\x01k\x00":        false, // Only a changed key may lack a value
		"C" + hash + "\x01k\x00":        true,
		"K\x01" + key[1:]:               false, // The hash is outside the range
		"C\x01" + key[1:]:               true,
		"K" + hash + "\x01k\xff\x7f":    false, // It claims thousands of siblings
		"S" + zeros(3):                  true,
		"R" + zeros(15):                 false,
		"R" + zeros(16):                 true,
		"R" + zeros(17):                 false,
		"N" + zeros(7):                  false,
		"N" + zeros(8):                  true,
		"N" + zeros(9):                  false,
		`G{}`:                           true,
		`G{"first": "0"}`:               false,
		`F{"ended": 5}`:                 true,
		`F{"keys": 1}`:                  false,
		`F{"bytes": 1}`:                 false,
		`F{"frames": 1}`:                false,
		`F{"ended": "5"}`:               false,
		"Z":                             false,
	}
	for n := 1; n < len(key); n++ {
		isValid["K"+key[:n]] = false
	}
	for frame, want := range isValid {
		part := slices.Concat(encodeFrame(`H{"format": 1}`), encodeFrame(frame), encodeFrame("F{}"))
		r, err := NewReader(bytes.NewReader(part))
		must(t, err)
		r.OnGap, r.reusesKey = func(*Gap) error { return nil }, true
		if _, err := r.Next(); (err == nil || errors.Is(err, io.EOF)) != want || len(r.key.Siblings) > len(frame) {
			t.Errorf("%q: got %v and %d siblings", frame, err, len(r.key.Siblings))
		}
	}
}

// A scan recognizes a frame of any size where it starts, and one of at most maxScanned bytes after garbage.
func TestScanFindsLargeFrames(t *testing.T) {
	for garbage, size := range map[string]int{"?": maxScanned, "": maxScanned + 1} {
		frame := encodeFrame("K" + string(make([]byte, size)))
		f := &frameReader{r: io.MultiReader(strings.NewReader(garbage), bytes.NewReader(frame))}
		if _, found := f.scanToFrame(); !found {
			t.Errorf("the scan skips a frame of %d bytes after %q", size, garbage)
		}
	}
}

// A value may itself be a backup. A search for the next part must not stop inside an intact frame.
func TestScanToHeaderSkipsWholeFrames(t *testing.T) {
	header := func(part int) []byte { return encodeFrame(fmt.Sprintf(`H{"format": 1, "part": %d}`, part)) }
	f := &frameReader{r: bytes.NewReader(slices.Concat(encodeFrame("K"+string(header(1))), header(2)))}
	found := f.scanToHeader()
	if h, err := f.readHeader(); !found || err != nil || h.Part != 2 {
		t.Errorf("found is %t, and the header is %+v (%v)", found, h, err)
	}
}
