package procfs

import (
	"os"
	"testing"
)

func TestReadField(t *testing.T) {
	if got, err := ReadField(os.Getpid(), "status", "PPid"); err != nil || got != int64(os.Getppid()) {
		t.Errorf("parent: got %d, %v", got, err)
	}
	if _, err := ReadField(os.Getpid(), "status", "PP"); err == nil {
		t.Error("a missing field was accepted")
	}
}
