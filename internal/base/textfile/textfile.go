// Package textfile reads text files as editors save them: in UTF-8, with or without a byte-order
// mark, and in UTF-16, which Windows calls Unicode. UTF-16 requires a byte-order mark.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"
)

// Byte-order marks.
var (
	bomUTF8    = []byte("\xef\xbb\xbf")
	bomUTF16LE = []byte("\xff\xfe")
	bomUTF16BE = []byte("\xfe\xff")
)

// Decode converts a text file to UTF-8.
func Decode(file []byte) ([]byte, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(file, bomUTF16LE):
		order = binary.LittleEndian
	case bytes.HasPrefix(file, bomUTF16BE):
		order = binary.BigEndian
	default:
		file = bytes.TrimPrefix(file, bomUTF8)
		for i, line := range bytes.Split(file, []byte("\n")) {
			if !utf8.Valid(line) {
				return nil, fmt.Errorf("line %d is not UTF-8: save the file as UTF-8", i+1)
			}
		}
		return file, nil
	}
	file = file[len(bomUTF16LE):]
	if len(file)%2 != 0 {
		return nil, errIncompleteChar
	}
	units := make([]uint16, len(file)/2)
	for i := range units {
		units[i] = order.Uint16(file[2*i:])
	}
	return []byte(string(utf16.Decode(units))), nil
}

// AllEncodings returns a text in each supported encoding. The order is UTF-8, UTF-8 with a byte-order mark,
// UTF-16LE and UTF-16BE.
func AllEncodings(text []byte) [][]byte {
	files := [][]byte{text, append(bytes.Clone(bomUTF8), text...), bytes.Clone(bomUTF16LE), bytes.Clone(bomUTF16BE)}
	for _, unit := range utf16.Encode([]rune(string(text))) {
		files[2] = binary.LittleEndian.AppendUint16(files[2], unit)
		files[3] = binary.BigEndian.AppendUint16(files[3], unit)
	}
	return files
}
