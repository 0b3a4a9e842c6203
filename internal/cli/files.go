package cli

import (
	"fmt"
	"syscall"

	"unkai/internal/certs"
	"unkai/internal/node"
)

// Files that a node opens beside its clients' connections: the tables and logs
// of the disk store, the admin server's connections, and a few.
const (
	filesOfStore = 1100
	filesOfRest  = 576
)

func filesNeeded(cfg *node.Config) uint64 {
	need := filesOfServers(cfg.MaxConns, &cfg.TLS)
	if cfg.Store == node.StoreDisk {
		need += filesOfStore
	}
	return uint64(need)
}

// filesOfServers are those of all clients, and as many for those whose TLS is not ready yet.
func filesOfServers(maxConns int, by *certs.Settings) int {
	need := maxConns + filesOfRest
	if by.Cert != "" {
		need *= 2
	}
	return need
}

// fileLimit is the system's limit on open files of this process.
type fileLimit struct {
	get func(*syscall.Rlimit) error
	set func(*syscall.Rlimit) error
}

var ownFileLimit = fileLimit{
	get: func(l *syscall.Rlimit) error { return syscall.Getrlimit(syscall.RLIMIT_NOFILE, l) },
	set: func(l *syscall.Rlimit) error { return syscall.Setrlimit(syscall.RLIMIT_NOFILE, l) },
}

// raise makes sure that the process may open so many files: a store that runs
// out of them in the middle of its work is as good as broken. (At its start Go
// has raised the soft limit to the hard one.)
func (f fileLimit) raise(need uint64) error {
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

// spare is how many files may be open beside those that are needed, up to most.
func (f fileLimit) spare(need uint64, most int) int {
	_ = f.raise(need + uint64(most)) // as far as the system lets it
	var l syscall.Rlimit
	if f.get(&l) != nil || l.Cur <= need {
		return 0
	}
	return int(min(l.Cur-need, uint64(most)))
}
