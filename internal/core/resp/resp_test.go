package resp

import (
	"cmp"
	"testing"
)

func TestAppend(t *testing.T) {
	for _, test := range []struct {
		value Value
		resp2 string
		resp3 string // Empty if it equals resp2
	}{
		{Null, "$-1\r\n", "_\r\n"},
		{NullArray, "*-1\r\n", "_\r\n"},
		{OK, "+OK\r\n", ""},
		{Error("ERR a\r\n+OK"), "-ERR a  +OK\r\n", ""},
		{Int(-7), ":-7\r\n", ""},
		{Bulk(nil), "$0\r\n\r\n", ""},
		{String("a\r\n"), "$3\r\na\r\n\r\n", ""},
		{Text([]byte("a")), "$1\r\na\r\n", "=5\r\ntxt:a\r\n"},
		{Array(), "*0\r\n", ""},
		{Array(Map(Int(1), Null)), "*1\r\n*2\r\n:1\r\n$-1\r\n", "*1\r\n%1\r\n:1\r\n_\r\n"},
	} {
		if got := test.value.String(); got != test.resp2 {
			t.Errorf("RESP2: got %q, want %q", got, test.resp2)
		}
		if got, want := string(test.value.Append(nil, RESP3)), cmp.Or(test.resp3, test.resp2); got != want {
			t.Errorf("RESP3: got %q, want %q", got, want)
		}
	}
}
