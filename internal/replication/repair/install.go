package repair

import (
	"fmt"
	"sync"

	"unkai"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

func (r *Repairer) serveInstall(in *wire.Reader, b unkai.Bucket, at unkai.Epoch) ([]byte, error) {
	calls, err := readInstallations(in, r.Topology().Space(), b, at, maxKeys)
	if err != nil {
		return nil, err
	}
	results := r.install(calls)
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(results)))
	for _, f := range results {
		out = append(out, byte(f))
	}
	return out, nil
}

// readInstallations reads a list of records that are to be installed, to the message's end.
func readInstallations(in *wire.Reader, space ring.Space, b unkai.Bucket, at unkai.Epoch, most int) ([]replica.Call, error) {
	calls := make([]replica.Call, in.ListLen(18, most))
	for i := range calls {
		e, err := readEntry(in, space, b)
		if err != nil {
			return nil, err
		}
		calls[i] = e.installation(b, at)
	}
	return calls, in.Finish()
}

// installations waits for the answers that were not there at once.
type installations struct{ sync.WaitGroup }

// OnCallDone implements replica.Answered.
func (a *installations) OnCallDone(*replica.Call) { a.Done() }

// install has this node's replica install records, which share its syncs.
func (r *Repairer) install(calls []replica.Call) []bucketrpc.InstallResult {
	var open installations
	for i := range calls {
		calls[i].Done = &open
		open.Add(1)
		if r.Replica.Install(&calls[i]) {
			open.Done()
		}
	}
	open.Wait()
	return r.results(calls)
}

func (r *Repairer) results(calls []replica.Call) []bucketrpc.InstallResult {
	results := make([]bucketrpc.InstallResult, len(calls))
	for i := range calls {
		results[i] = r.RecordInstall(&calls[i])
	}
	return results
}

func (r *Repairer) serveReplicate(in *wire.Reader) ([]byte, error) {
	keys := make([][]byte, in.ListLen(1, maxKeys))
	for i := range keys {
		keys[i] = in.Key()
	}
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if err := r.ReplicateKeys(keys); err != nil {
		return nil, fmt.Errorf("run consensus for records that could not be installed: %w", err)
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
