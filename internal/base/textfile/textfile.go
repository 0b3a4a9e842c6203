// Package textfile reads text files as editors save them: in UTF-8, with or without a byte-order
// mark, and in UTF-16, which Windows calls Unicode. UTF-16 requires a byte-order mark.
package textfile

import (
	"bytes"
	"fmt"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

// Byte-order marks.
var (
	bomUTF8    = []byte("\xef\xbb\xbf")
	bomUTF16LE = []byte("\xff\xfe")
	bomUTF16BE = []byte("\xfe\xff")
)

var (
	utf16LE = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	utf16BE = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
)

// detectEncoding returns the encoding of a file, or nil for UTF-8, and the length of its byte-order mark.
func detectEncoding(start []byte) (utf16 encoding.Encoding, bomLen int) {
	switch {
	case bytes.HasPrefix(start, bomUTF16LE):
		return utf16LE, len(bomUTF16LE)
	case bytes.HasPrefix(start, bomUTF16BE):
		return utf16BE, len(bomUTF16BE)
	case bytes.HasPrefix(start, bomUTF8):
		return nil, len(bomUTF8)
	}
	return nil, 0
}

// Decode converts a text file to UTF-8. It replaces an unpaired surrogate by U+FFFD. That must not change, because
// gateway keys are derived from the result, and a binary peer key can start like UTF-16.
func Decode(file []byte) ([]byte, error) {
	utf16, bomLen := detectEncoding(file)
	file = file[bomLen:]
	switch {
	case utf16 != nil && len(file)%2 != 0:
		return nil, errIncompleteChar
	case utf16 != nil:
		return utf16.NewDecoder().Bytes(file)
	}
	for i, line := range bytes.Split(file, []byte("\n")) {
		if !utf8.Valid(line) {
			return nil, fmt.Errorf("line %d is not UTF-8: save the file as UTF-8", i+1)
		}
	}
	return file, nil
}

// AllEncodings returns a text in each supported encoding. The order is UTF-8, UTF-8 with a byte-order mark,
// UTF-16LE and UTF-16BE.
func AllEncodings(text []byte) [][]byte {
	valid := []byte(string(bytes.Runes(text))) // The encoders fail only for invalid UTF-8
	little, _ := utf16LE.NewEncoder().Bytes(valid)
	big, _ := utf16BE.NewEncoder().Bytes(valid)
	return [][]byte{
		text, slices.Concat(bomUTF8, text), slices.Concat(bomUTF16LE, little), slices.Concat(bomUTF16BE, big),
	}
}
