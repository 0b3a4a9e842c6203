package mount

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// The disks of exited test processes are unmounted, and those of running ones are not.
func TestStaleDisksAreUnmounted(t *testing.T) {
	liveDisk := Tmpfs(t, 1<<20)
	exited := exec.Command("true")
	if err := exited.Run(); err != nil {
		t.Fatal(err)
	}
	staleDisk := t.TempDir()
	if err := syscall.Mount(fmt.Sprint(mountPrefix, exited.ProcessState.Pid()), staleDisk, "tmpfs", 0, "size=65536"); err != nil {
		t.Fatal(err)
	}
	if err := unmountStaleDisks(); err != nil {
		t.Error(err)
	}
	list, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(list), " "+staleDisk+" ") {
		t.Error("the stale disk is still mounted")
		_ = syscall.Unmount(staleDisk, 0) // Otherwise its directory cannot be removed
	}
	if !strings.Contains(string(list), " "+liveDisk+" ") {
		t.Error("a disk in use was unmounted")
	}
}
