package gateway

import (
	"io/fs"
	"os"
	"testing"
)

func TestSocketHasTheRequestedMode(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	for _, mode := range []fs.FileMode{0o600, 0o660, 0o666} {
		l, err := listenUnix("./u.sock", mode)
		if err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat("u.sock"); err != nil || info.Mode().Perm() != mode {
			t.Errorf("want mode %o: %v, %v", mode, info, err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSocketModeIsValidated(t *testing.T) {
	for _, test := range []struct {
		listen, mode string
		valid        bool
	}{
		{"/run/u.sock", "0660", true},
		{"/run/u.sock", "666", true},
		{"/run/u.sock", "432", false}, // 0o660 in decimal
		{"/run/u.sock", "1777", false},
		{"/run/u.sock", "rw", false},
		{"127.0.0.1:11211", "0660", false},
	} {
		cfg := DefaultConfig()
		cfg.Join, cfg.Listen, cfg.SocketMode = []string{"db1:11011"}, test.listen, test.mode
		if err := cfg.Validate(); (err == nil) != test.valid {
			t.Errorf("%s with mode %s: %v", test.listen, test.mode, err)
		}
	}
}
