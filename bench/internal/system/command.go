package system

import (
	"fmt"
	"math"
	"os"
	"os/exec"
)

// newCommand returns the command that runs the program of a node. Each wrapper executes the next
// word in its own process, so the command's process is the server.
func (s *Server) newCommand(node int, args []string) (*exec.Cmd, error) {
	var words []string
	if s.MemoryLimit > 0 {
		enter, err := s.createMemoryCgroup()
		if err != nil {
			return nil, err
		}
		words = append(words, enter...)
	}
	if s.SyncDelay > 0 {
		// strace delays the fsyncs, and detaches itself. A seccomp filter lets all other system
		// calls run without a stop.
		words = append(words, "strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output", os.DevNull,
			"--trace=fsync,fdatasync", fmt.Sprintf("--inject=fsync,fdatasync:delay_exit=%dns", s.SyncDelay))
	}
	words = append(words, s.Path)
	words = append(words, args...)
	cmd := s.host(node).Command(words[0], words[1:]...)
	if s.Cores > 0 {
		threads := s.Threads
		if threads == 0 { // Go would choose this value if the quota applied from the start
			threads = max(2, int(math.Ceil(s.Cores)))
		}
		cmd.Env = append(os.Environ(), fmt.Sprint("GOMAXPROCS=", threads))
	}
	return cmd, nil
}
