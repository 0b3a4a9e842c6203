package repair

import (
	"fmt"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// Repair installs only chosen records. A replica rejects the copy if it has promised a higher ballot, and the key
// then needs a round.

// handleInstall stores records that the sender knows to be chosen, and returns the result of each.
func (r *Repairer) handleInstall(in *wire.Reader, b kv.Bucket, epoch kv.Epoch) ([]byte, error) {
	calls, err := readInstallCalls(in, r.View().Space(), b, epoch, maxKeys)
	if err != nil {
		return nil, err
	}
	results := r.installLocally(calls)
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(results)))
	for _, result := range results {
		out = append(out, byte(result))
	}
	return out, nil
}

// readInstallCalls decodes the list of entries that ends a message into install calls.
func readInstallCalls(
	in *wire.Reader, space ring.Space, b kv.Bucket, epoch kv.Epoch, maxCalls int,
) ([]replica.Call, error) {
	calls := make([]replica.Call, in.ListLen(minEntryLen, maxCalls))
	for i := range calls {
		e, err := readEntry(in, space, b)
		if err != nil {
			return nil, err
		}
		calls[i] = e.installCall(b, epoch)
	}
	return calls, in.Finish()
}

// installWaiter waits for the installs that complete asynchronously.
type installWaiter struct{ sync.WaitGroup }

func (a *installWaiter) OnCallDone(*replica.Call) { a.Done() }

// installLocally installs records in the local replica concurrently, so that they share fsyncs.
func (r *Repairer) installLocally(calls []replica.Call) []bucketrpc.InstallResult {
	var pending installWaiter
	for i := range calls {
		calls[i].Done = &pending
		pending.Add(1)
		if r.Replica.Install(&calls[i]) {
			pending.Done()
		}
	}
	pending.Wait()
	results := make([]bucketrpc.InstallResult, len(calls))
	for i := range calls {
		results[i] = r.RecordInstall(&calls[i])
	}
	return results
}

// handleReplicate runs a round for each key, because the sender cannot install its record directly.
func (r *Repairer) handleReplicate(in *wire.Reader, _ kv.Bucket, _ kv.Epoch) ([]byte, error) {
	keys := wire.ReadList(in, 1, maxKeys, in.Key)
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if err := r.ReplicateKeys(keys); err != nil {
		return nil, fmt.Errorf("run consensus for records that could not be installed: %w", err)
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
