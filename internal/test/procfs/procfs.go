// Package procfs reads a process's statistics from Linux's /proc, for tests and benchmarks.
package procfs

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// ReadField returns the number in the line "name: number" of a file in /proc/PID.
func ReadField(pid int, file, name string) (int64, error) {
	path := fmt.Sprintf("/proc/%d/%s", pid, file)
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == name+":" {
			return strconv.ParseInt(f[1], 10, 64)
		}
	}
	return 0, fmt.Errorf("%s has no field %s", path, name)
}
