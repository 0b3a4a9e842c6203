package layout

import (
	"fmt"
	"hash/crc32"

	"unkai/internal/core/patch"
	"unkai/internal/store"
)

// StampSize is the size of the stamp that precedes the value in the body of a split record. The stamp derives from the
// write's ballots. Without it, all values of one length that end with their own CRC would have the same checksum.
const StampSize = 8

// The errors of AttachBody.
var (
	ErrBodyMissing  = fmt.Errorf("%w: the value is missing", store.ErrCorrupt)
	errBodyMismatch = fmt.Errorf("%w: the value does not match its header", store.ErrCorrupt)
)

// AttachBody verifies a body and sets r's value. The value aliases the body, unless x has a patch.
func AttachBody(r *store.Record, x store.Extension, body []byte) (err error) {
	if len(x.Patch) > 0 {
		r.Item.Value, err = AppendValue(nil, x, body)
		return err
	}
	if err := verifyBody(x, body); err != nil {
		return err
	}
	r.Item.Value = body[StampSize:]
	return nil
}

// AppendValue verifies a body, and appends the value of its record to dst.
func AppendValue(dst []byte, x store.Extension, body []byte) ([]byte, error) {
	// The copy comes first. It loads the body into the CPU's cache much faster than the checksum would.
	appended, isCopied := appendUnverified(dst, x, body[min(StampSize, len(body)):])
	if err := verifyBody(x, body); err != nil {
		return dst, err
	}
	if !isCopied {
		return dst, errBodyMismatch
	}
	return appended, nil
}

// appendUnverified appends the value that results from stored and the record's patch, if that patch applies.
func appendUnverified(dst []byte, x store.Extension, stored []byte) (_ []byte, ok bool) {
	if len(x.Patch) == 0 {
		return append(dst, stored...), true
	}
	patched, err := patch.Apply(dst, stored, x.Patch)
	return patched, err == nil && len(patched)-len(dst) == int(x.ValueLen)
}

func verifyBody(x store.Extension, body []byte) error {
	switch {
	case len(body) == 0:
		return ErrBodyMissing
	case len(body) != StampSize+x.StoredLen() || crc32.Checksum(body, Castagnoli) != x.BodyChecksum:
		return errBodyMismatch
	}
	return nil
}
