package script

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
)

// cutShebang removes a first line such as "#!lua flags=no-writes". The body keeps its line numbers. Redis 7
// introduced that line. Only no-writes has an effect here, and Redis's other flags are ignored.
func cutShebang(source []byte) (body []byte, isReadOnly bool, err error) {
	if !bytes.HasPrefix(source, []byte("#!")) {
		return source, false, nil
	}
	end := bytes.IndexByte(source, '\n')
	if end < 0 {
		return nil, false, errors.New("ERR Invalid script shebang")
	}
	words := strings.Fields(string(source[:end]))
	if words[0] != "#!lua" {
		return nil, false, fmt.Errorf("ERR Unexpected engine in script shebang: %.128s", words[0])
	}
	for _, option := range words[1:] {
		flags, ok := strings.CutPrefix(option, "flags=")
		if !ok {
			return nil, false, fmt.Errorf("ERR Unknown lua shebang option: %.128s", option)
		}
		for flag := range strings.SplitSeq(flags, ",") {
			switch flag {
			case "no-writes":
				isReadOnly = true
			case "", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys":
			default:
				return nil, false, fmt.Errorf("ERR Unexpected flag in script shebang: %.128s", flag)
			}
		}
	}
	return source[end:], isReadOnly, nil
}
