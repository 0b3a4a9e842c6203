package bucketrpc

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
)

// These helpers send the bucket RPCs of repair, migration and key listings.

// CallReplicas runs call concurrently for the selected members of a bucket and waits for all calls.
// It returns their errors, indexed like members.
func CallReplicas(members []kv.NodeID, selected quorum.Mask, call func(i int, id kv.NodeID) error) []error {
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	last := bits.Len64(uint64(selected)) - 1
	for i, id := range members {
		if i == last { // A new goroutine would have to grow its stack
			errs[i] = call(i, id)
		} else if selected.Has(i) {
			wg.Go(func() { errs[i] = call(i, id) })
		}
	}
	wg.Wait()
	return errs
}

// ErrTooLarge reports that a replica rejected a request because the response would be too large.
var ErrTooLarge = errors.New("the other replica's response is too large")

// CheckResponse takes the results of a Call about one bucket. It returns a reader for the body of
// the response if the status is StatusOK, and an error otherwise.
// A replica is not ready if it has another epoch of the bucket, does not hold the bucket, or has not yet built
// the bucket's Merkle tree.
func CheckResponse(response []byte, err error) (*wire.Reader, error) {
	if err != nil {
		return nil, err
	}
	in := wire.NewReader(response)
	switch status := Status(in.U8()); {
	case in.Failed():
		return nil, wire.ErrMalformed
	case status == StatusOK:
		return in, nil
	case status == StatusTooLarge:
		return nil, ErrTooLarge
	default:
		return nil, ErrReplicaNotReady
	}
}

// CallBuckets sends one node a request about many buckets, split into messages of MaxBuckets.
// The ref function returns the bucket and epoch of an item. The result reads one entry of entryLen
// bytes per item. It ends early if a call fails or a response has the wrong length.
func CallBuckets[T any](
	ctx context.Context, c *Client, to kv.NodeID, kind Kind, entryLen int, items []T,
	ref func(T) (kv.Bucket, kv.Epoch),
) *wire.Reader {
	var entries []byte
	for chunk := range slices.Chunk(items, MaxBuckets) {
		request := append(make([]byte, 0, 1+BucketRefLen*len(chunk)), byte(kind))
		for _, item := range chunk {
			b, epoch := ref(item)
			request = AppendBucketRef(request, b, epoch)
		}
		response, err := c.Call(ctx, to, request)
		if err != nil || len(response) != entryLen*len(chunk) {
			break
		}
		entries = append(entries, response...)
	}
	return wire.NewReader(entries)
}
