package upgrade

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// A store without blob files starts to use them, and keeps its large values.
func TestOldStoreGetsBlobFiles(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel3, func(t *testing.T, old string) {
		c, m := startSingleNode(t, old)
		values := map[string]string{}
		setValue := func(conn *harness.Conn) {
			key, value := fmt.Sprint("large", len(values)), strings.Repeat(rand.Text(), 8000)
			conn.ExpectReply(t, fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value), "STORED")
			values[key] = value
		}
		checkValues := func() {
			conn := harness.Connect(t, m.Process)
			for key, value := range values {
				conn.ExpectReply(t, "get "+key+"\r\n", fmt.Sprintf("VALUE %s 0 %d\n%s\nEND", key, len(value), value))
			}
		}
		restart := func(program string) {
			c.SwitchBinary(0, program)
			checkValues()
		}
		listBlobFiles := func() []string {
			files, err := filepath.Glob(filepath.Join(m.Dir, "store", "*.blob"))
			if err != nil {
				t.Fatal(err)
			}
			return files
		}
		setValue(harness.Connect(t, m.Process))
		restart("")
		for conn := harness.Connect(t, m.Process); len(listBlobFiles()) == 0; setValue(conn) {
			if len(values) > 1000 {
				t.Fatal("found no blob file after writing several memtables")
			}
		}
		restart("")
	})
}
