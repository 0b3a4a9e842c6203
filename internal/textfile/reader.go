package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// NewReader streams a text file as UTF-8. Unlike Decode, it does not validate UTF-8 input.
func NewReader(file io.Reader) io.Reader {
	r := bufio.NewReaderSize(file, 64<<10)
	start, _ := r.Peek(len(mark8)) // an error comes again with the first read
	switch {
	case bytes.HasPrefix(start, mark8):
		_, _ = r.Discard(len(mark8)) // it was peeked at
	case bytes.HasPrefix(start, markLE):
		_, _ = r.Discard(len(markLE))
		return &wide{r: r, order: binary.LittleEndian}
	case bytes.HasPrefix(start, markBE):
		_, _ = r.Discard(len(markBE))
		return &wide{r: r, order: binary.BigEndian}
	}
	return r
}

// wide reads UTF-16.
type wide struct {
	r     *bufio.Reader
	order binary.ByteOrder
	left  []byte // decoded and not read yet
	first uint16 // half of a character, whose other half comes next
	buf   [4096]byte
}

var errHalf = errors.New("the file is UTF-16 and contains an incomplete character: save it as UTF-8")

// Read implements io.Reader.
func (w *wide) Read(p []byte) (int, error) {
	for len(w.left) == 0 {
		if err := w.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, w.left)
	w.left = w.left[n:]
	return n, nil
}

// appendStrict appends a decoded surrogate pair. For an invalid pair it appends a byte that is not
// UTF-8, so that the caller rejects the text instead of storing U+FFFD.
func appendStrict(b []byte, r rune) []byte {
	if r == utf8.RuneError {
		return append(b, 0xff)
	}
	return utf8.AppendRune(b, r)
}

func (w *wide) fill() error {
	n, err := io.ReadAtLeast(w.r, w.buf[:], 2)
	if n%2 != 0 {
		last, more := w.r.ReadByte()
		if more != nil {
			return errHalf
		}
		w.buf[n] = last // the buffer is of an even length
		n++
	}
	if n == 0 {
		if w.first != 0 && errors.Is(err, io.EOF) {
			return errHalf
		}
		return err
	}
	w.left = w.left[:0]
	for i := 0; i < n; i += 2 {
		unit := w.order.Uint16(w.buf[i:])
		switch {
		case w.first != 0:
			w.left = appendStrict(w.left, utf16.DecodeRune(rune(w.first), rune(unit)))
			w.first = 0
		case unit >= 0xd800 && unit < 0xdc00:
			w.first = unit
		case utf16.IsSurrogate(rune(unit)):
			w.left = appendStrict(w.left, utf8.RuneError)
		default:
			w.left = utf8.AppendRune(w.left, rune(unit))
		}
	}
	return nil
}
