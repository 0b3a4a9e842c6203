package bucketrpc

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Handler serves the body of a request. It may block on the local disk and on other nodes.
type Handler func(in *wire.Reader) ([]byte, error)

// Mux holds the handler of each kind. It must not change after the first call of Dispatch.
type Mux map[Kind]Handler

// Dispatch passes a request to the handler of its kind. It rejects an unknown kind as malformed, by
// which later releases detect that this one lacks the kind.
func (m Mux) Dispatch(request []byte) ([]byte, error) {
	in := wire.NewReader(request)
	if handle := m[Kind(in.U8())]; handle != nil {
		return handle(in)
	}
	return nil, wire.ErrMalformed
}

// BucketHandler serves a request about one bucket, after its header.
type BucketHandler func(in *wire.Reader, b kv.Bucket, epoch kv.Epoch) ([]byte, error)

// Fence returns a Handler that reads the bucket and epoch of a request. It calls handle if this node serves them,
// and responds with StatusFenced otherwise.
func (c *Client) Fence(serves func(kv.Bucket, kv.Epoch) bool, handle BucketHandler) Handler {
	return func(in *wire.Reader) ([]byte, error) {
		b, epoch := ReadBucketRef(in)
		if in.Failed() || int(b) >= c.View().Buckets {
			return nil, wire.ErrMalformed
		}
		if !serves(b, epoch) {
			return []byte{byte(StatusFenced)}, nil
		}
		return handle(in, b, epoch)
	}
}
