package layout

import (
	"fmt"
	"hash/crc32"

	"unkai/internal/store"
)

// StampSize is the size of the stamp that precedes the value in the body of a split record.
const StampSize = 8

// The errors of AttachBody.
var (
	ErrBodyMissing  = fmt.Errorf("%w: the value is missing", store.ErrCorrupt)
	errBodyMismatch = fmt.Errorf("%w: the value does not match its header", store.ErrCorrupt)
)

// AttachBody verifies a body and makes r's value alias it.
func AttachBody(r *store.Record, x store.Extension, body []byte) error {
	switch {
	case len(body) == 0:
		return ErrBodyMissing
	case len(body) != StampSize+int(x.ValueLen) || crc32.Checksum(body, Castagnoli) != x.BodyChecksum:
		return errBodyMismatch
	}
	r.Item.Value = body[StampSize:]
	return nil
}
