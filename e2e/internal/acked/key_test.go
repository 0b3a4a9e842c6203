package acked

import (
	"errors"
	"strings"
	"testing"
)

// play runs steps such as "set a" or "read a" on a new key, and returns the error of the first
// impossible read. The second word names a write. A read of any other name returns a foreign value.
func play(t *testing.T, k *Key, steps string) error {
	writes, values := map[string]*Write{}, map[string][]byte{}
	var started []Read // By "start", which lets the next read overlap other steps
	for step := range strings.SplitSeq(steps, "; ") {
		read := k.StartRead()
		verb, name, _ := strings.Cut(step, " ")
		if len(started) > 0 && (verb == "read" || verb == "miss") {
			read, started = started[0], started[1:]
		}
		var err error
		switch verb {
		case "set":
			writes[name], values[name] = k.StartSet([]byte("padding"))
		case "delete":
			writes[name] = k.StartDelete()
		case "ack":
			writes[name].Acknowledge()
		case "reject":
			writes[name].Reject()
		case "doubt":
			writes[name].LeaveInDoubt()
		case "reject-in-flight":
			k.RejectInFlight()
		case "truncate":
			values[name] = values[name][:len(values[name])-1]
		case "start":
			started = append(started, read)
		case "read":
			_, err = read.CheckValue(values[name])
		case "miss":
			err = read.CheckMiss()
		default:
			t.Fatalf("unknown step %q", step)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func TestKeyChecksReads(t *testing.T) {
	for _, test := range []struct {
		name, steps string
		want        error
	}{
		{"acknowledged writes", "miss; set a; ack a; read a; read a; delete d; ack d; miss", nil},
		{"lost set", "set a; ack a; miss", ErrLostWrite},
		{"lost overwrite", "set a; ack a; set b; ack b; read a", ErrLostWrite},
		{"deleted key returns", "set a; ack a; delete d; ack d; read a", ErrResurrected},
		{"foreign value", "set a; ack a; read other", ErrNeverWritten},
		{"truncated value", "set a; ack a; truncate a; read a", ErrNeverWritten},
		{"rejected set returns", "set a; reject a; read a", ErrNeverWritten},
		{"rejected delete takes effect", "set a; ack a; delete d; reject d; miss", ErrLostWrite},

		{"set in doubt takes effect", "set a; ack a; set b; doubt b; read b", nil},
		{"set in doubt takes no effect", "set a; ack a; set b; doubt b; read a", nil},
		{"delete in doubt takes effect", "set a; ack a; delete d; doubt d; miss", nil},
		{"delete in doubt takes no effect", "set a; ack a; delete d; doubt d; read a", nil},
		{"set in doubt takes effect late", "set a; doubt a; set b; ack b; read b; read a", nil},
		{"set in doubt is undone", "set a; ack a; set b; doubt b; read b; read a", ErrLostWrite},
		{"set in doubt takes effect twice", "set a; doubt a; read a; set b; ack b; read a", ErrLostWrite},
		{"two deletes in doubt", "delete d; doubt d; delete e; doubt e; set a; ack a; miss; set b; ack b; miss", nil},
		{"delete in doubt takes effect twice", "set a; ack a; delete d; doubt d; miss; set b; ack b; miss", ErrLostWrite},
		{"absence resolves a delete in doubt", "delete d; doubt d; miss; set a; ack a; miss", ErrLostWrite},

		{"pipeline takes effect in order", "set a; delete d; set b; miss; read a; miss; read b", nil},
		{"pipeline takes effect out of order", "set a; set b; read b; read a", ErrLostWrite},
		{"read precedes the acknowledgments", "set a; set b; read b; ack a; ack b; read b", nil},
		{"late acknowledgment restores nothing", "set a; set b; read b; ack a; read a", ErrLostWrite},
		{"restart keeps a write in flight", "set a; set b; read a; reject-in-flight; read a", nil},
		{"write in flight returns after a restart", "set a; set b; read a; reject-in-flight; read b", ErrNeverWritten},

		{"read overlaps an overwrite", "set a; ack a; start; set b; ack b; read a; read b", nil},
		{"read returns a write that started later", "start; set a; ack a; set b; ack b; read a; read b", nil},
		{"read starts after an overwrite", "set a; ack a; set b; ack b; start; set c; read a", ErrLostWrite},
	} {
		t.Run(test.name, func(t *testing.T) {
			k := NewKey("k")
			if err := play(t, k, test.steps); !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", test.steps, err, test.want)
			}
			if err := k.Violation(); !errors.Is(err, test.want) {
				t.Errorf("the key's violation is %v, want %v", err, test.want)
			}
		})
	}
}
