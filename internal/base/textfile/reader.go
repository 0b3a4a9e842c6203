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
	start, _ := r.Peek(len(bomUTF8)) // The first Read returns the error again
	switch {
	case bytes.HasPrefix(start, bomUTF8):
		_, _ = r.Discard(len(bomUTF8)) // Cannot fail after Peek
	case bytes.HasPrefix(start, bomUTF16LE):
		_, _ = r.Discard(len(bomUTF16LE))
		return &utf16Reader{r: r, order: binary.LittleEndian}
	case bytes.HasPrefix(start, bomUTF16BE):
		_, _ = r.Discard(len(bomUTF16BE))
		return &utf16Reader{r: r, order: binary.BigEndian}
	}
	return r
}

// utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	r             *bufio.Reader
	order         binary.ByteOrder
	decoded       []byte // Not yet returned by Read
	highSurrogate uint16 // Awaits its low surrogate; 0 if none
	buf           [4096]byte
}

var errIncompleteChar = errors.New("the file is UTF-16 and contains an incomplete character: save it as UTF-8")

// Read implements io.Reader.
func (u *utf16Reader) Read(p []byte) (int, error) {
	for len(u.decoded) == 0 {
		if err := u.decodeChunk(); err != nil {
			return 0, err
		}
	}
	n := copy(p, u.decoded)
	u.decoded = u.decoded[n:]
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

// decodeChunk reads more UTF-16 input and replaces u.decoded with it as UTF-8. A surrogate pair may
// span two chunks. It returns errIncompleteChar if the input ends within a character.
func (u *utf16Reader) decodeChunk() error {
	n, err := io.ReadAtLeast(u.r, u.buf[:], 2)
	if n%2 != 0 {
		last, readErr := u.r.ReadByte()
		if readErr != nil {
			return errIncompleteChar
		}
		u.buf[n] = last // In range, because n is odd and len(buf) is even
		n++
	}
	if n == 0 {
		if u.highSurrogate != 0 && errors.Is(err, io.EOF) {
			return errIncompleteChar
		}
		return err
	}
	u.decoded = u.decoded[:0]
	for i := 0; i < n; i += 2 {
		unit := u.order.Uint16(u.buf[i:])
		switch {
		case u.highSurrogate != 0:
			u.decoded = appendStrict(u.decoded, utf16.DecodeRune(rune(u.highSurrogate), rune(unit)))
			u.highSurrogate = 0
		case unit >= 0xd800 && unit < 0xdc00:
			u.highSurrogate = unit
		case utf16.IsSurrogate(rune(unit)):
			u.decoded = appendStrict(u.decoded, utf8.RuneError)
		default:
			u.decoded = utf8.AppendRune(u.decoded, rune(unit))
		}
	}
	return nil
}
