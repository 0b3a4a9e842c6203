package bucketrpc

import (
	"context"
	"errors"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
)

func TestCallReplicasCallsSelectedMembers(t *testing.T) {
	members := []kv.NodeID{7, 8, 9}
	for selected := range quorum.Mask(8) {
		errs := CallReplicas(members, selected, func(i int, id kv.NodeID) error {
			if id != members[i] {
				t.Errorf("member %d has ID %v", i, id)
			}
			return errInjected
		})
		for i := range members {
			if errors.Is(errs[i], errInjected) != selected.Has(i) {
				t.Errorf("members %03b: got errors %v", selected, errs)
			}
		}
	}
}

func TestCheckResponse(t *testing.T) {
	for _, tc := range []struct {
		response  []byte
		err, want error
	}{
		{[]byte{byte(StatusOK), 5}, nil, nil},
		{[]byte{byte(StatusOK), 5}, errInjected, errInjected},
		{nil, nil, wire.ErrMalformed},
		{[]byte{byte(StatusFenced)}, nil, ErrReplicaNotReady},
		{[]byte{byte(StatusUnknown)}, nil, ErrReplicaNotReady},
		{[]byte{byte(StatusTooLarge)}, nil, ErrTooLarge},
		{[]byte{255}, nil, ErrReplicaNotReady},
	} {
		in, err := CheckResponse(tc.response, tc.err)
		if !errors.Is(err, tc.want) || (err == nil && in.U8() != 5) {
			t.Errorf("%+v: got error %v", tc, err)
		}
	}
}

// An entry after a failed message would be attributed to the wrong bucket.
func TestCallBucketsStopsAtFirstBadResponse(t *testing.T) {
	buckets := make([]kv.Bucket, 2*MaxBuckets+1)
	var entries []byte
	for b := range buckets {
		buckets[b] = kv.Bucket(b)
		entries = wire.AppendU16(entries, uint16(b))
	}
	for name, distort := range map[string]func([]byte) ([]byte, error){
		"error":     func(response []byte) ([]byte, error) { return response, errInjected },
		"too short": func(response []byte) ([]byte, error) { return response[1:], nil },
		"too long":  func(response []byte) ([]byte, error) { return append(response, 0), nil },
	} {
		for goodCalls := range 4 {
			calls := 0
			c := &Client{Send: func(_ context.Context, _ kv.NodeID, request []byte) (response []byte, _ error) {
				for in := wire.NewReader(request[1:]); in.Len() > 0; {
					b, _ := ReadBucketRef(in)
					response = wire.AppendU16(response, uint16(b))
				}
				if calls++; calls == goodCalls+1 {
					return distort(response)
				}
				return response, nil
			}}
			ref := func(b kv.Bucket) (kv.Bucket, kv.Epoch) { return b, 1 }
			got := CallBuckets(t.Context(), c, 2, MsgRoots, 2, buckets, ref).Rest()
			if want := entries[:min(2*goodCalls*MaxBuckets, len(entries))]; !slices.Equal(got, want) {
				t.Errorf("%s after %d calls: got %d bytes, want %d", name, goodCalls, len(got), len(want))
			}
		}
	}
}
