package membership

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

// A process withdraws if the members keep rejecting it in favor of another one with its ID (peer.Duplicate). Its
// directory records that, because the next process on it might otherwise connect while the other one restarts.

// OnWithdraw implements peer.Config.OnWithdraw. accepted is the address of the process that the members have kept. This
// process enters a quarantine that no peer can end (quarantineFinal), and the objection gives the reason for it.
func (e *env) OnWithdraw(accepted string) {
	o := e.describeDuplicate(accepted)
	e.network.objection.Store(o)
	e.network.state.Store(quarantineFinal)
	e.cfg.OnPeerChange()
	err := e.cfg.Dir.DuplicateFile().Save([]byte(accepted + "\n"))
	if err != nil {
		e.cfg.Log.Error("failed to mark the data directory as a duplicate", "err", err,
			"hint", "stop this process, and do not start it again while the other one exists")
	}
	e.cfg.Log.Error("another process runs as this node; this one will not take its place",
		"other", accepted, "data", e.cfg.DataDir,
		"hint", "stop the process that runs on a copy; if that is the other one, delete the file 'duplicate' and restart")
}

// checkNotDuplicate returns an error if a process on this directory has withdrawn.
func (e *env) checkNotDuplicate() error {
	accepted, err := e.cfg.Dir.DuplicateFile().Load()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	o := e.describeDuplicate(strings.TrimSpace(string(accepted)))
	return errors.Join(fmt.Errorf("%w; %s", o.reason, o.advice), err)
}

func (e *env) describeDuplicate(accepted string) *objection {
	return &objection{
		reason: fmt.Errorf("this node is a duplicate: the process at %s has kept its ID", accepted),
		advice: fmt.Sprintf("stop this process and delete its data directory; "+
			"to use this one instead, stop both, delete %s and start this one", e.cfg.Dir.DuplicateFile()),
	}
}
