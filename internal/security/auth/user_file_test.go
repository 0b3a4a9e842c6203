package auth

import (
	"strings"
	"testing"
)

const sampleHash = "$2a$04$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01234"

func TestParseUsersRejectsBadLines(t *testing.T) {
	for text, want := range map[string]string{
		"# comment\n":                                  "no user",
		"admin:SECRET\n":                               "line 1: must be NAME:PERMISSIONS",
		"\nadmin:operate:SECRET\n":                     "line 2: invalid password hash",
		"admin:root:" + sampleHash:                     "unknown permission",
		strings.Repeat("a:read:"+sampleHash+"\r\n", 2): "listed twice",
	} {
		_, err := ParseUsers(text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzParseUsers(f *testing.F) {
	f.Add("# users\nadmin:read,operate:" + sampleHash + "\n")
	f.Fuzz(func(t *testing.T, text string) {
		users, _ := ParseUsers(text)
		for _, u := range users {
			again, err := ParseUsers(FormatUser(u.Name, u.Permissions, u.PasswordHash))
			if err != nil || again[0].Name != u.Name || again[0].Permissions != u.Permissions {
				t.Errorf("%+v became %+v (%v)", u, again, err)
			}
		}
	})
}
