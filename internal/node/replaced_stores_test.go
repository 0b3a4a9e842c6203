package node

import (
	"io/fs"
	"testing"
	"testing/synctest"
)

func TestReplacedStoresAreListedWhileDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var replaced replacedStores
		replaced.paths.Store(&[]string{"damaged-1"})
		resume := make(chan struct{})
		stat := func(string) (fs.FileInfo, error) {
			<-resume
			return nil, fs.ErrNotExist
		}
		for range 2 {
			if got := replaced.listExisting(stat); len(got) != 1 {
				t.Errorf("got %q while the disk hangs", got)
			}
		}
		close(resume)
		synctest.Wait()
		if got := replaced.listExisting(stat); len(got) != 0 {
			t.Errorf("got %q after the operator deleted it", got)
		}
	})
}
