package topology

import (
	"errors"
	"testing"

	"unkai/internal/core/access"
)

// An earlier release cannot decode a topology that has the permission.
func TestBackupPermissionNeedsFinishedUpgrade(t *testing.T) {
	user := User{Name: "backup", Grant: access.Grant{Permissions: access.Backup}}
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top.RaisedLevel = BackupPermissionLevel - 1
	if _, err := top.SetUser(user); !errors.Is(err, ErrBackupPermissionUnsupported) {
		t.Errorf("before the upgrade is finished: %v", err)
	}
	top.RaisedLevel = BackupPermissionLevel
	if _, err := top.SetUser(user); err != nil {
		t.Errorf("after the upgrade is finished: %v", err)
	}
}
