package textfile

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestDecode(t *testing.T) {
	const text = "n = 3 # größer, 🎲\r\nzone = 'b'\r\n"
	for i, file := range AllEncodings([]byte(text)) {
		if got, err := Decode(file); err != nil || string(got) != text {
			t.Errorf("%d: %q, %v", i, got, err)
		}
	}
	for file, want := range map[string]string{
		"":                         "",
		"\xff\xfea\x00\n\x00":      "a\n",
		"\xfe\xff\x00a\x00\n":      "a\n",
		"\xef\xbb\xbf\xef\xbb\xbf": "\ufeff", // Only the first BOM is removed
	} {
		if got, err := Decode([]byte(file)); err != nil || string(got) != want {
			t.Errorf("%q: %q, %v", file, got, err)
		}
	}
	for file, wantErr := range map[string]string{"a\ngr\xf6\xdfer\n": "line 2 is not UTF-8", "\xff\xfea": "incomplete character"} {
		if got, err := Decode([]byte(file)); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%q: %q, %v", file, got, err)
		}
	}
}

func TestReader(t *testing.T) {
	text := []byte(strings.Repeat("Köln 𝒳 日本 \ufffd\r\n", 2000))
	for i, file := range AllEncodings(text) {
		for name, r := range map[string]io.Reader{"whole": bytes.NewReader(file), "by bytes": iotest.OneByteReader(bytes.NewReader(file))} {
			got, err := io.ReadAll(NewReader(r))
			if err != nil || !bytes.Equal(got, text) {
				t.Errorf("form %d, %s: %d bytes of %d, %v", i, name, len(got), len(text), err)
			}
		}
	}
	for _, truncated := range []string{"\xff\xfea", "\xff\xfea\x00b", "\xff\xfe\x35\xd8"} {
		if got, err := io.ReadAll(NewReader(strings.NewReader(truncated))); err == nil {
			t.Errorf("%q: got %q, want an error", truncated, got)
		}
	}
	if got, err := io.ReadAll(NewReader(strings.NewReader(""))); err != nil || len(got) > 0 {
		t.Errorf("empty file: got %q, %v", got, err)
	}
}

// A peer key can be any bytes.
func TestAllEncodingsOfInvalidUTF8(t *testing.T) {
	if got := AllEncodings([]byte("a\xe6\x97"))[2]; string(got) != "\xff\xfea\x00\xfd\xff\xfd\xff" {
		t.Errorf("got %q", got)
	}
}
