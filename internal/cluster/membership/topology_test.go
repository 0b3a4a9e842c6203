package membership

import (
	"errors"
	"fmt"
	"testing"

	"unkai/internal/cluster/manager"
	"unkai/internal/store/datadir"
)

// Only ErrSaveInDoubt maps to manager.ErrUncertain.
func TestTranslateSaveError(t *testing.T) {
	disk := errors.New("the disk is gone")
	unsure := fmt.Errorf("%w: %w", datadir.ErrSaveInDoubt, disk)
	err := translateSaveError(unsure)
	if !errors.Is(err, manager.ErrUncertain) || !errors.Is(err, disk) || err.Error() != unsure.Error() {
		t.Errorf("%v", err)
	}
	if err := translateSaveError(disk); errors.Is(err, manager.ErrUncertain) || !errors.Is(err, disk) {
		t.Errorf("%v", err)
	}
	if err := translateSaveError(nil); err != nil {
		t.Error(err)
	}
}
