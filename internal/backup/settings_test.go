package backup

import (
	"slices"
	"testing"
)

func TestOnlyUsersWithPasswordsNeedHashes(t *testing.T) {
	s := Settings{Users: []User{
		{Name: "certificate"},
		{Name: "exported", HasPassword: true, PasswordHash: "hash"},
		{Name: "withheld", HasPassword: true},
	}}
	if got := s.UsersWithoutHash(); !slices.Equal(got, []string{"withheld"}) {
		t.Errorf("got %q", got)
	}
}
