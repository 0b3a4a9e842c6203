package records

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"unkai/internal/base/humanize"
	"unkai/internal/base/textfile"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

const (
	// maxContent limits a line, with each \u00XX escape counted as one byte. It fits the largest value
	// in base64, or with every byte escaped.
	maxContent = 2*kv.MaxValueLen + 1<<20
	// maxLine limits a line in bytes. It fits the largest value if every byte is a \u00XX escape.
	// A stored key's siblings share one size limit, replica.MaxCausalBytes, which is below kv.MaxValueLen.
	maxLine = 6*kv.MaxValueLen + 1<<20
)

// utf8BOM is the byte-order mark that some editors write at the start of a file.
var utf8BOM = []byte("\xef\xbb\xbf")

// Reader reads JSON Lines as editors and scripts save them: in UTF-8 or UTF-16, with LF, CRLF or CR.
//
// The field "terms" holds the explicit index terms, which a Record stores in front of the value. An example of
// terms is "user=joe, article=17"; see terms.ParseExplicit.
type Reader struct {
	// IsConditional makes each record replace only the version that its line names with "cas".
	IsConditional bool

	r       *bufio.Reader
	lines   int
	bytes   int64
	afterCR bool // the previous line ended with CR, so an LF belongs to it
}

// NewReader returns a Reader for a file.
func NewReader(file io.Reader) *Reader {
	return &Reader{r: bufio.NewReaderSize(textfile.NewReader(file), 256<<10)}
}

// BytesRead returns the number of bytes read so far, as UTF-8.
func (r *Reader) BytesRead() int64 { return r.bytes }

// Read returns the next record, or io.EOF. The caller owns the record. After a *LineError, the next
// call continues with the following line.
func (r *Reader) Read() (*Record, error) {
	for {
		line, err := r.readLine()
		switch {
		case errors.Is(err, errTooLong):
			return nil, &LineError{r.lines, err}
		case err != nil && !errors.Is(err, io.EOF):
			return nil, fmt.Errorf("line %d: %w", r.lines, err)
		}
		text := bytes.TrimSpace(line)
		if len(text) == 0 {
			if err != nil {
				return nil, io.EOF
			}
			continue
		}
		rec, err := parseLine(text)
		if err == nil && r.IsConditional {
			rec.ReplacesCAS = rec.CAS
			if rec.CAS == 0 {
				err = errNoCAS
			}
		}
		if err != nil {
			return nil, &LineError{r.lines, err}
		}
		return rec, nil
	}
}

// LineError describes an invalid line.
type LineError struct {
	Line int
	Err  error
}

// Error returns the line number and the cause, without control characters.
func (e *LineError) Error() string {
	return fmt.Sprintf("line %d: %s", e.Line, humanize.ReplaceUnprintable(e.Err.Error()))
}

// Unwrap returns the cause.
func (e *LineError) Unwrap() error { return e.Err }

var errNoCAS = errors.New("cas: missing, but --if-unchanged needs it: keep that field of the export")

var errTooLong = fmt.Errorf("the line is too long: each line must hold one record, with a value of at most %d MiB",
	kv.MaxValueLen>>20)

// readLine returns the next line without its leading space. The result is valid until the next
// call. If a long line is not a JSON object, only its start is returned.
func (r *Reader) readLine() ([]byte, error) {
	r.lines++
	var parts [][]byte
	var size, content int
	for {
		part, ended, err := r.readPart()
		if size == 0 {
			part = bytes.TrimLeft(bytes.TrimPrefix(part, utf8BOM), " \t") // Concatenated files each start with a BOM
			if ended {
				return part, err
			}
		}
		size += len(part)
		content += len(part) - 5*bytes.Count(part, []byte(`\u00`)) // The six bytes of an escape count as one
		tooLong := size > maxLine || content > maxContent
		isObject := len(parts) == 0 || parts[0][0] == '{'
		if len(part) > 0 && isObject && !tooLong {
			parts = append(parts, bytes.Clone(part))
		}
		if !ended {
			continue
		}
		if isObject && tooLong && (err == nil || errors.Is(err, io.EOF)) {
			return nil, errTooLong
		}
		return bytes.Join(parts, nil), err
	}
}

// readPart returns buffered bytes up to the end of the line, and whether the line ends there.
func (r *Reader) readPart() (part []byte, ended bool, err error) {
	if _, err := r.r.Peek(len(utf8BOM) + 1); err != nil && (r.r.Buffered() == 0 || !errors.Is(err, io.EOF)) {
		return nil, true, err
	}
	buffered, _ := r.r.Peek(r.r.Buffered()) // cannot fail
	part = buffered
	if r.afterCR {
		part = bytes.TrimPrefix(part, []byte("\n"))
		r.afterCR = false
	}
	used := len(buffered)
	if end := bytes.IndexAny(part, "\r\n"); end >= 0 {
		used -= len(part) - end - 1
		r.afterCR = part[end] == '\r'
		part = part[:end]
		ended = true
	}
	r.bytes += int64(used)
	_, err = r.r.Discard(used)
	return part, ended, err
}

type jsonItem struct {
	Type    string          `json:"type"`
	Value   json.RawMessage `json:"value"`
	Value64 json.RawMessage `json:"value_base64"`
	Flags   jsonFlags       `json:"flags"`
	Expires jsonExpiry      `json:"expires"`
	Terms   string          `json:"terms"`
	Stale   bool            `json:"stale"`
}

type jsonLine struct {
	Key   json.RawMessage `json:"key"`
	Key64 json.RawMessage `json:"key_base64"`
	jsonItem
	Siblings   []jsonItem `json:"siblings"`
	CAS        jsonCAS    `json:"cas"`
	CASExpires jsonExpiry `json:"cas_expires"`
}

var errArray = errors.New("found a JSON array, expected one object per line: convert the file with jq -c '.[]', " +
	"or a Consul export, whose values are base64, with jq -c '.[] | {key, value_base64: .value}'")

// parseLine decodes one JSON object into a record, and rejects unknown fields. b must not be empty.
func parseLine(b []byte) (*Record, error) {
	switch {
	case b[0] == '[':
		return nil, errArray
	case bytes.HasPrefix(b, []byte("\x1f\x8b")), bytes.HasPrefix(b, []byte("\x28\xb5\x2f\xfd")): // gzip, zstd
		return nil, errors.New("the file is compressed: decompress it first")
	case bytes.IndexByte(b, 0) >= 0:
		return nil, errors.New("found a NUL byte: the file is binary, or must be saved as UTF-8")
	case b[0] != '{':
		return nil, errors.New(`expected an object like {"key":"k","value":"v"}`)
	case !utf8.Valid(b):
		return nil, errors.New(
			"invalid UTF-8: save the file as UTF-8, and write other bytes as key_base64 and value_base64")
	}
	var l jsonLine
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&l); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("the object does not end on this line: the file is truncated, or needs jq -c to put each object on one line")
		}
		return nil, simplifyJSONError(err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected text after the object: expected one object per line")
	}
	rec := &Record{}
	var err error
	if rec.Key, err = decodeField("key", l.Key, l.Key64, parseText); err != nil {
		return nil, err
	}
	if n := len(rec.Key); n == 0 || n > kv.MaxKeyLen {
		return nil, fmt.Errorf("key: has %d bytes, but must have 1 to %d", n, kv.MaxKeyLen)
	}
	if rec.Item, err = l.toItem(); err != nil {
		return nil, err
	}
	rec.CAS, rec.ReadExpiry = uint64(l.CAS), int64(l.CASExpires)
	// An export omits "cas_expires" for a key that never expires. If such a line has "expires", an edit has added a
	// TTL, and a conditional write compares only the CAS unique.
	rec.HasReadExpiry = rec.CAS != 0 && (rec.ReadExpiry != 0 || rec.Expiry == 0)
	for i := range l.Siblings {
		it, err := l.Siblings[i].toItem()
		if err != nil {
			return nil, fmt.Errorf("siblings: %w", err)
		}
		rec.Siblings = append(rec.Siblings, it)
	}
	return rec, nil
}

func (i *jsonItem) toItem() (it kv.Item, err error) {
	it = kv.Item{Flags: uint32(i.Flags), Expiry: int64(i.Expires), Stale: i.Stale}
	parse := parseText
	switch typeFlags, isCollection := flagsOfType[i.Type]; {
	case isCollection && it.Flags != 0 && it.Flags != typeFlags:
		return it, fmt.Errorf("flags: a %s cannot have them", i.Type)
	case isCollection:
		it.Flags = typeFlags
		parse = func(text []byte, isBase64 bool) ([]byte, error) { return parseCollection(typeFlags, text, isBase64) }
	case i.Type != "" && i.Type != "string":
		return it, fmt.Errorf("type: %.20q must be string, hash, list, set or zset", i.Type)
	}
	it.Value, err = decodeField("value", i.Value, i.Value64, parse)
	if err == nil && len(it.Value) > kv.MaxValueLen {
		err = fmt.Errorf("value: larger than %d MiB", kv.MaxValueLen>>20)
	}
	if err != nil {
		return it, err
	}
	explicitTerms, err := terms.ParseExplicit([]string{i.Terms})
	if err != nil {
		return it, fmt.Errorf("terms: %w", err)
	}
	// Stored terms start with a magic prefix. A value that starts with it too needs an empty list of terms in
	// front, or its first bytes could be read as terms.
	if len(explicitTerms) > 0 || terms.HasMagicPrefix(it.Value) {
		it.Value = append(terms.AppendExplicit(nil, explicitTerms), it.Value...)
	}
	return it, nil
}

// decodeField parses whichever of a field's two forms is present.
func decodeField(
	name string, plain, encoded json.RawMessage, parse func(text []byte, isBase64 bool) ([]byte, error),
) (b []byte, err error) {
	isPresent := func(text []byte) bool { return len(text) > 0 && string(text) != "null" }
	switch {
	case isPresent(plain) && isPresent(encoded):
		return nil, fmt.Errorf("%s: given twice, as %[1]s and %[1]s_base64", name)
	case isPresent(plain):
		b, err = parse(plain, false)
	case isPresent(encoded):
		name += "_base64"
		b, err = parse(encoded, true)
	default:
		err = errors.New("missing or null")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return b, nil
}

// parseText returns the bytes of a JSON string, or of a number taken literally.
func parseText(text []byte, isBase64 bool) ([]byte, error) {
	switch isNumber := text[0] == '-' || (text[0] >= '0' && text[0] <= '9'); {
	case isNumber && !isBase64:
		return bytes.Clone(text), nil
	case text[0] != '"' && isBase64:
		return nil, fmt.Errorf("unexpected JSON %s: expected a string", truncateInput(text))
	case text[0] != '"':
		return nil, fmt.Errorf("%s is not a string: put it in quotes, as jq -c '.value|=tostring' does",
			truncateInput(text))
	}
	unquoted, err := jsontext.AppendUnquote([]byte{}, text)
	if err != nil { // parseLine has checked the syntax and the UTF-8
		return nil, fmt.Errorf("%s has an unpaired surrogate, like \\ud83d: write its bytes in base64",
			truncateInput(text))
	}
	if !isBase64 {
		return unquoted, nil
	}
	encoding := base64.RawStdEncoding
	if bytes.ContainsAny(unquoted, "-_") {
		encoding = base64.RawURLEncoding
	}
	return encoding.AppendDecode([]byte{}, bytes.TrimRight(unquoted, "="))
}

// simplifyJSONError removes the names of Go types from an error.
func simplifyJSONError(err error) error {
	if typeErr, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: unexpected JSON %s", strings.TrimPrefix(typeErr.Field, "jsonItem."), typeErr.Value)
	}
	if name, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); unknown {
		return fmt.Errorf(
			"unknown field %s: the fields are key, key_base64, type, value, value_base64, flags, expires, terms, "+
				"stale, siblings, cas and cas_expires",
			name)
	}
	return errors.New(strings.TrimPrefix(err.Error(), "json: "))
}

// jsonCAS is a 64-bit integer, with or without quotes.
type jsonCAS uint64

func (n *jsonCAS) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil
	}
	v, err := strconv.ParseUint(strings.Trim(string(b), `"`), 10, 64)
	if err != nil {
		return fmt.Errorf("cas: %s must be the string of digits that the export has", truncateInput(b))
	}
	*n = jsonCAS(v)
	return nil
}

func truncateInput(b []byte) string {
	if r := []rune(string(b[:min(len(b), 21*utf8.UTFMax)])); len(r) > 20 {
		return string(r[:20]) + "…"
	}
	return string(b)
}

// jsonFlags is a 32-bit integer, with or without quotes.
type jsonFlags uint32

func (n *jsonFlags) UnmarshalJSON(b []byte) error {
	s := strings.TrimSpace(strings.Trim(string(b), `"`))
	if s == "null" || s == "" {
		return nil
	}
	v, err := strconv.ParseUint(strings.TrimSuffix(s, ".0"), 10, 32)
	if err != nil {
		return fmt.Errorf("flags: %s must be an integer from 0 to %d", truncateInput(b), uint32(math.MaxUint32))
	}
	*n = jsonFlags(v)
	return nil
}

// jsonExpiry is an expiration time in Unix milliseconds, or 0 for none. In JSON it is a date or
// Unix seconds.
type jsonExpiry int64

// dateLayouts all include a time zone, because a local time is ambiguous.
var dateLayouts = []string{
	time.RFC3339Nano, "2006-01-02 15:04:05.999999999Z07:00", "2006-01-02 15:04:05.999999999 Z07:00",
	"2006-01-02T15:04:05.999999999Z0700", "2006-01-02 15:04:05.999999999 Z0700",
}

func (m *jsonExpiry) UnmarshalJSON(b []byte) error {
	s := strings.TrimSpace(strings.Trim(string(b), `"`))
	if s == "null" || s == "" || s == "0" {
		return nil
	}
	var at time.Time
	if seconds, err := strconv.ParseFloat(s, 64); err == nil {
		if !(seconds > -1e11 && seconds < 1e11) {
			return fmt.Errorf("expires: %s is out of range: expected seconds since 1970, not milliseconds",
				truncateInput(b))
		}
		at = time.UnixMilli(int64(math.Round(seconds * 1000)))
	} else if date, ok := parseDate(s); ok {
		at = date
	} else {
		return fmt.Errorf(`expires: %s must be a time with a zone, like "2030-01-31T23:59:59Z", or seconds since 1970`,
			truncateInput(b))
	}
	if y := at.UTC().Year(); y < 2000 || y > 9999 {
		return fmt.Errorf("expires: %s is in the year %d: expected a date or seconds since 1970, not a TTL", s, y)
	}
	*m = jsonExpiry(at.UnixMilli())
	return nil
}

func parseDate(text string) (time.Time, bool) {
	for _, layout := range dateLayouts {
		if date, err := time.Parse(layout, text); err == nil {
			return date, true
		}
	}
	return time.Time{}, false
}
