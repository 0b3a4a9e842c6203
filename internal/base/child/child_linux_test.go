package child

import (
	"os/exec"
	"runtime"
	"testing"
)

func TestBatchSchedulingAffectsOnlyItsChildren(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	readSettings := func() string {
		out, err := exec.Command("sh", "-c", "cat /proc/self/timerslack_ns; cut -d' ' -f41 /proc/self/stat").Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	before := readSettings()
	WithBatchScheduling(func() {
		if got := readSettings(); got != "5000000\n3\n" {
			t.Errorf("the timer slack and the policy are %q", got)
		}
	})
	if after := readSettings(); after != before {
		t.Errorf("the settings were %q, and are now %q", before, after)
	}
}
