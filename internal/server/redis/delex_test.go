package redis

import "testing"

// The replies are those of Redis 8.8.
func TestDelEx(t *testing.T) {
	c := newTestServer(t).pipe()
	for _, step := range [][2]string{
		{"SET k hello; DIGEST k", `$"9555e8555c62dcfd"`},
		{"DIGEST absent", "$nil"},
		{"DELEX k IFEQ other", ":0"},
		{"DELEX k IFNE hello", ":0"},
		{"DELEX k IFDEQ 0000000000000000", ":0"},
		{"DELEX k IFDNE 9555E8555C62DCFD", ":0"},
		{"DELEX k IFDEQ abc", "-ERR must be exactly 16 hexadecimal characters"},
		{"DELEX k IFGT 1", "-ERR Invalid condition..."},
		{"DELEX k IFEQ", "-ERR wrong number..."},
		{"DELEX absent IFNE x", ":0"},
		{"DELEX k ifdeq 9555e8555c62dcfd", ":1"},
		{"SET k 1; DELEX k IFEQ 1", ":1"},
		{"SET k 1; DELEX k IFNE 2", ":1"},
		{"SET k 1; DELEX k IFDNE 0000000000000000; EXISTS k", ":0"},
		{"HSET h f v; DELEX h IFEQ x", "-ERR Key should be of string type..."},
		{"DIGEST h", "-WRONGTYPE..."},
		{"DELEX h", ":1"},
		{"DELEX h", ":0"},
	} {
		c.Want(step[0], step[1])
	}
}
