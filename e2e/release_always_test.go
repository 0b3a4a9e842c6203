package e2e

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
)

// Until the upgrade is finished, this version writes always writable keys in the record format of
// the last release: that release reads them in a mixed cluster and after a rollback. Afterwards
// this version reads both formats.
func TestAlwaysWritableKeysWithEarlierRelease(t *testing.T) {
	t.Parallel()
	long(t)
	onEveryRelease(t, releases[len(releases)-1:], func(t *testing.T, old string) {
		c := &cluster{t: t}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.run(i, c.members[0].peer)
		}
		c.settled(3)
		c.does(c.members[0], "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
		const keys = 60
		write := func(round string) {
			for k := range keys {
				w := connect(t, c.members[k%3].process)
				w.served(t, fmt.Sprintf("set cart:%s%d 0 0 1\r\nv\r\n", round, k), "STORED")
			}
		}
		read := func(rounds ...string) {
			c.equal()
			for _, m := range c.members {
				w := connect(t, m.process)
				for _, round := range rounds {
					for k := range keys {
						w.served(t, fmt.Sprintf("mg cart:%s%d s\r\n", round, k), "HD s1")
					}
				}
			}
		}
		restartAll := func(program string) {
			for i := range c.members {
				c.restart(i, program, syscall.SIGTERM)
			}
		}
		write("old")
		c.restart(0, "", syscall.SIGTERM) // its counters are ahead of the clock now
		c.restart(1, "", syscall.SIGTERM)
		write("mixed")
		restartAll(old)
		read("old", "mixed")
		restartAll("")
		c.does(c.members[0], "upgrade", "finish", "--yes")
		write("new")
		read("old", "mixed", "new")
	})
}
