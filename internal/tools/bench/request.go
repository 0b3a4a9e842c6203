package bench

import (
	"slices"
	"strconv"
)

type opKind uint8

const (
	opGet opKind = iota
	opSet
	numOpKinds
)

func (k opKind) String() string { return [...]string{"get", "set"}[k] }

// requestEncoder builds requests from templates. Only the digits of the key, and the size and value
// of a set, vary. It is immutable and shared by all sessions.
type requestEncoder struct {
	values                   *valueGenerator
	digits                   int // Key IDs are zero-padded to this width
	keyLen                   int
	getTemplate, setTemplate []byte // setTemplate ends before the size
	getIDOffset              int    // Offset of the digits in the template
	setIDOffset              int
	afterSize                string // Ends the command line of a set
	replyKeyOffset           int    // Offset of the key in the first line of a hit; -1 if absent
	minValueLen, maxValueLen int    // Bounds on the length of a correct value
}

func newRequestEncoder(l *Workload) *requestEncoder {
	digits := len(strconv.Itoa(l.Keys - 1))
	blank := string(slices.Repeat([]byte{'0'}, digits))
	r := &requestEncoder{
		values:    newValueGenerator(l.Seed),
		digits:    digits,
		keyLen:    len(l.Prefix) + digits,
		afterSize: "\r\n",
	}
	r.minValueLen, r.maxValueLen = l.MinValueLen, l.MaxValueLen
	if l.KeepKeys && !l.Preload { // An earlier run may have stored values of any length
		r.minValueLen, r.maxValueLen = 0, MaxValueLen
	}
	ttl := strconv.Itoa(int(l.ttl.Seconds()))
	switch l.Protocol {
	case ProtocolMeta:
		if l.ttl > 0 {
			r.afterSize = " T" + ttl + "\r\n"
		}
		r.getTemplate = []byte("mg " + l.Prefix + blank + " v\r\n")
		r.setTemplate = []byte("ms " + l.Prefix + blank + " ")
		r.getIDOffset = len("mg ") + len(l.Prefix)
		r.setIDOffset = len("ms ") + len(l.Prefix)
		r.replyKeyOffset = -1
	default:
		r.getTemplate = []byte("get " + l.Prefix + blank + "\r\n")
		r.setTemplate = []byte("set " + l.Prefix + blank + " 0 " + ttl + " ")
		r.getIDOffset = len("get ") + len(l.Prefix)
		r.setIDOffset = len("set ") + len(l.Prefix)
		r.replyKeyOffset = len("VALUE ")
	}
	return r
}

// appendGet appends a request for the value of key id.
func (r *requestEncoder) appendGet(dst []byte, id uint64) []byte {
	offset := len(dst) + r.getIDOffset
	dst = append(dst, r.getTemplate...)
	putDigits(dst[offset:offset+r.digits], id)
	return dst
}

// appendSet appends a request to store size bytes under key id.
func (r *requestEncoder) appendSet(dst []byte, id uint64, size int) []byte {
	offset := len(dst) + r.setIDOffset
	dst = append(dst, r.setTemplate...)
	putDigits(dst[offset:offset+r.digits], id)
	dst = strconv.AppendInt(dst, int64(size), 10)
	dst = append(dst, r.afterSize...)
	dst = r.values.appendValue(dst, id, size)
	return append(dst, "\r\n"...)
}

// isKey reports whether b is the name of key id.
func (r *requestEncoder) isKey(b []byte, id uint64) bool {
	prefixLen := r.keyLen - r.digits
	prefix := r.getTemplate[r.getIDOffset-prefixLen : r.getIDOffset]
	if len(b) != r.keyLen || string(b[:prefixLen]) != string(prefix) {
		return false
	}
	for i := len(b) - 1; i >= prefixLen; i-- {
		if b[i] != byte('0'+id%10) {
			return false
		}
		id /= 10
	}
	return id == 0
}

// putDigits fills b with id in decimal, padded with leading zeros.
func putDigits(b []byte, id uint64) {
	for i := len(b) - 1; i >= 0; i-- {
		b[i] = byte('0' + id%10)
		id /= 10
	}
}
