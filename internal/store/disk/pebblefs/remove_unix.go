//go:build unix

package pebblefs

import (
	"os"
	"syscall"
)

// removeStep is the space that removeGradually frees at a time. The WAL's fsyncs can wait for the file
// system to discard one step.
const removeStep = 256 << 10

// removeGradually unlinks a file and then frees its space in steps. A file system that discards
// freed blocks would otherwise delay the WAL's fsyncs until it has discarded the whole file.
// Nothing may still read the file.
func (g *Guard) removeGradually(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return g.FS.Remove(name)
	}
	defer func() { _ = f.Close() }() // Frees whatever the steps have left
	if err := g.FS.Remove(name); err != nil {
		return err
	}
	var throttle dutyCycle
	for size := unlinkedSize(f) - removeStep; size > 0 && !g.Unthrottled.Load(); size -= removeStep {
		if f.Truncate(size) != nil {
			break
		}
		throttle.pauseAfterWork()
	}
	return nil
}

// unlinkedSize returns the size of f, or 0 if f may still have a name, such as in a snapshot made of
// hard links.
func unlinkedSize(f *os.File) int64 {
	info, err := f.Stat()
	if err != nil {
		return 0
	}
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || s.Nlink > 0 {
		return 0
	}
	return info.Size()
}
