package resources

import (
	"strings"
	"syscall"
	"testing"

	"unkai/internal/node"
)

func TestOpenFiles(t *testing.T) {
	const need = 1000
	for _, test := range []struct {
		name      string
		cur, max  uint64
		mayRaise  uint64 // Highest hard limit that the system allows
		wantError bool
		want      uint64 // Soft limit afterwards
		spare     int    // Extra files, of 300 requested
	}{
		{"enough", 2000, 2000, 0, false, 2000, 300},
		{"exactly enough", need, need, 0, false, need, 0},
		{"a few more", need + 7, need + 7, 0, false, need + 7, 7},
		{"the soft limit can be raised", 500, 2000, 2000, false, need, 300},
		{"the hard limit can be raised", 500, 500, 4000, false, need, 300},
		{"it cannot", 500, 500, 500, true, 500, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			now := syscall.Rlimit{Cur: test.cur, Max: test.max}
			l := fileLimit{
				get: func(l *syscall.Rlimit) error { *l = now; return nil },
				set: func(l *syscall.Rlimit) error {
					if l.Max > test.mayRaise || l.Cur > l.Max {
						return syscall.EPERM
					}
					now = *l
					return nil
				},
			}
			err := l.raiseTo(need)
			if (err != nil) != test.wantError || now.Cur != test.want {
				t.Fatalf("%v, the limit is %d", err, now.Cur)
			}
			if err != nil && !strings.Contains(err.Error(), "ulimit -n 1000") {
				t.Errorf("%q lacks the ulimit advice", err)
			}
			if n := l.reserveExtra(need, 300); n != test.spare {
				t.Errorf("got %d extra files, want %d", n, test.spare)
			}
		})
	}
}

func TestFilesNeeded(t *testing.T) {
	var cfg node.Config
	cfg.Store, cfg.MaxConns = node.StoreMemory, 100
	inMemory := nodeFilesNeeded(&cfg)
	cfg.Store = node.StoreDisk
	if onDisk := nodeFilesNeeded(&cfg); inMemory <= 100 || onDisk < inMemory+1000 {
		t.Errorf("%d files in memory, %d on disk", inMemory, onDisk)
	}
}

func TestStoreGetsSpareFiles(t *testing.T) {
	for limit, want := range map[uint64]int{2700: 1000, 6796: 1000, 20_000: 7602, 65_536: 30_370, 1 << 20: node.MaxStoreFiles} {
		cfg := node.DefaultConfig()
		fileLimit{
			get: func(l *syscall.Rlimit) error { l.Cur, l.Max = limit, limit; return nil },
			set: func(*syscall.Rlimit) error { return syscall.EPERM },
		}.divideSpareFiles(&cfg)
		if cfg.MaxStoreFiles != want {
			t.Errorf("with a limit of %d the store gets %d files, want %d", limit, cfg.MaxStoreFiles, want)
		}
	}
}
