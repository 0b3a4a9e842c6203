package resources

import (
	"fmt"
	"syscall"

	"unkai/internal/node"
	"unkai/internal/security/certs"
)

// File descriptors that a node needs in addition to its client connections: at least storeFiles for
// the disk store, and otherFiles for HTTP connections and everything else.
const (
	storeFiles = node.MinStoreFiles + 100
	otherFiles = 576
)

// ReserveNodeFiles raises the limit on open files for a node, and assigns the spare files in cfg.
func ReserveNodeFiles(cfg *node.Config) error {
	if err := processFileLimit.raiseTo(nodeFilesNeeded(cfg)); err != nil {
		return err
	}
	processFileLimit.divideSpareFiles(cfg)
	return nil
}

// ReserveGatewayFiles raises the limit on open files for a gateway.
func ReserveGatewayFiles(maxConns int, tlsSettings *certs.Settings) error {
	return processFileLimit.raiseTo(uint64(serverFilesNeeded(maxConns, tlsSettings)))
}

func nodeFilesNeeded(cfg *node.Config) uint64 {
	need := serverFilesNeeded(cfg.MaxConns, &cfg.TLS)
	if cfg.Store == node.StoreDisk {
		need += storeFiles
	}
	return uint64(need)
}

// serverFilesNeeded returns the file descriptors that a server needs for its connections. TLS
// doubles the number, to allow for connections that are still in the handshake.
func serverFilesNeeded(maxConns int, tlsSettings *certs.Settings) int {
	need := maxConns + otherFiles
	if tlsSettings.Cert != "" {
		need *= 2
	}
	return need
}

// fileLimit reads and sets the limit on open files (RLIMIT_NOFILE).
type fileLimit struct {
	get func(*syscall.Rlimit) error
	set func(*syscall.Rlimit) error
}

var processFileLimit = fileLimit{
	get: func(l *syscall.Rlimit) error { return syscall.Getrlimit(syscall.RLIMIT_NOFILE, l) },
	set: func(l *syscall.Rlimit) error { return syscall.Setrlimit(syscall.RLIMIT_NOFILE, l) },
}

// raiseTo ensures that the process can open need files, because a store cannot work once it runs
// out of descriptors. Go has already raised the soft limit to the hard limit.
func (f fileLimit) raiseTo(need uint64) error {
	var l syscall.Rlimit
	if err := f.get(&l); err != nil {
		return fmt.Errorf("read the limit on open files: %w", err)
	}
	if l.Cur >= need {
		return nil
	}
	have := l.Cur
	l.Cur, l.Max = need, max(l.Max, need)
	if err := f.set(&l); err != nil {
		return fmt.Errorf("the open file limit is %d but %d are needed: raise the limit (ulimit -n %d, or LimitNOFILE=%d in a "+
			"systemd unit) or lower --max-connections (%w)",
			have, need, need, need, err)
	}
	return nil
}

// reserveExtra tries to make room for limit more files than need, and returns how many fit.
func (f fileLimit) reserveExtra(need uint64, limit int) int {
	_ = f.raiseTo(need + uint64(limit)) // Best effort
	var l syscall.Rlimit
	if f.get(&l) != nil || l.Cur <= need {
		return 0
	}
	return int(min(l.Cur-need, uint64(limit)))
}

// divideSpareFiles assigns the files beyond a node's minimum. Gateway connections come first. The
// disk store may use half of the rest.
func (f fileLimit) divideSpareFiles(cfg *node.Config) {
	need := nodeFilesNeeded(cfg)
	cfg.MaxGateways = f.reserveExtra(need, cfg.MaxGateways)
	if cfg.Store == node.StoreDisk {
		spare := f.reserveExtra(need+uint64(cfg.MaxGateways), 2*(node.MaxStoreFiles-node.MinStoreFiles))
		cfg.MaxStoreFiles = node.MinStoreFiles + spare/2
	}
}
