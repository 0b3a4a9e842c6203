package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"
)

// NewReader streams a text file as UTF-8. Invalid UTF-16 becomes invalid UTF-8, so that the caller can reject
// that line instead of storing U+FFFD. Unlike Decode, it does not validate UTF-8 input.
func NewReader(file io.Reader) io.Reader {
	r := bufio.NewReaderSize(file, 64<<10)
	start, _ := r.Peek(len(bomUTF8)) // The first Read returns the error again
	utf16, bomLen := detectEncoding(start)
	_, _ = r.Discard(bomLen) // Cannot fail after Peek
	if utf16 == nil {
		return r
	}
	return transform.NewReader(r, strictDecoder{utf16.NewDecoder(), utf16})
}

var errIncompleteChar = errors.New("the file is UTF-16 and contains an incomplete character: save it as UTF-8")

// strictDecoder turns invalid UTF-16 into invalid UTF-8. Its Transformer replaces such input by U+FFFD, which a valid
// file can contain too. strictDecoder tells the two apart by encoding the output again and comparing it with the input.
// If they differ, it overwrites the three bytes of each U+FFFD with 0xff, or fails at the end of the file.
type strictDecoder struct {
	transform.Transformer
	encoding encoding.Encoding
}

func (d strictDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	decoded, replacement := dst[:nDst], []byte(string(utf8.RuneError))
	if !bytes.Contains(decoded, replacement) {
		return nDst, nSrc, err
	}
	encoded, _ := d.encoding.NewEncoder().Bytes(decoded) // It is valid UTF-8
	switch {
	case bytes.Equal(encoded, src[:nSrc]): // The file holds that character itself
	case atEOF:
		return 0, 0, errIncompleteChar
	default:
		copy(decoded, bytes.ReplaceAll(decoded, replacement, []byte("\xff\xff\xff")))
	}
	return nDst, nSrc, err
}
