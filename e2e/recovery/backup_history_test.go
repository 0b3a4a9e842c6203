package recovery

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// historyKeys returns keys of each kind. Those with hash tags form groups of three.
func historyKeys() (keys []string) {
	for _, prefix := range keyKinds {
		for i := range 30 {
			keys = append(keys, fmt.Sprintf("%s{%d}%d", prefix, i/3, i))
		}
	}
	return keys
}

// connectExtended returns a connection on which times are exact.
func connectExtended(t *testing.T, m *harness.Member) *harness.Conn {
	conn := harness.Connect(t, m.Process)
	conn.MustRequest(t, "extensions on\r\n")
	return conn
}

func request(t *testing.T, conn *harness.Conn, format string, args ...any) (reply string) {
	t.Helper()
	harness.MustSucceed(t, format, func() (err error) {
		reply, err = conn.TryRequest(fmt.Sprintf(format, args...))
		return err
	})
	return reply
}

// changeRandomly changes each observable field of some keys.
func changeRandomly(t *testing.T, m *harness.Member, rng *rand.Rand, changes int) {
	conn, keys := connectExtended(t, m), historyKeys()
	for range changes {
		key, ttl := keys[rng.IntN(len(keys))], []int{0, 5000, 10000 + rng.IntN(1000)}[rng.IntN(3)]
		switch value := strconv.Itoa(100 + rng.IntN(900)); rng.IntN(9) {
		case 0, 1, 2:
			request(t, conn, "mg %s T%d\r\n", key, ttl)
		case 3:
			request(t, conn, "md %s I\r\n", key)
		case 4:
			request(t, conn, "ma %s\r\n", key)
		case 5:
			block := fmt.Sprintf("10 0 %d 7\r\nterm=%s%s\r\n", ttl, value[1:], value)
			request(t, conn, "ms %s %d V\r\n%s\r\n", key, len(block), block)
		case 6: // An always-writable key keeps both siblings
			block := fmt.Sprintf("3 1 %d\r\n%s\r\n1 2 9000\r\nb\r\n", ttl, value)
			request(t, conn, "ms %s %d V\r\n%s\r\n", key, len(block), block)
		default:
			request(t, conn, "ms %s 3 F%d T%d\r\n%s\r\n", key, rng.IntN(3), ttl, value)
		}
	}
}

// observe reads each key's values, flags, expiration times, index terms and staleness, as a client does.
func observe(t *testing.T, m *harness.Member) map[string]string {
	conn, state := connectExtended(t, m), map[string]string{}
	for _, key := range historyKeys() {
		state[key] = request(t, conn, "mg %s v V\r\n", key)
	}
	return state
}

func expectState(t *testing.T, what string, m *harness.Member, want map[string]string) {
	t.Helper()
	for key, got := range observe(t, m) {
		if got != want[key] {
			t.Errorf("after %s, %s is %q, want %q", what, key, got, want[key])
		}
	}
}

// The histories have no deletes while a node is down, because a merge cannot know of them.
func TestRestoreAndMergeEqualRandomHistory(t *testing.T) {
	for run := range testenv.BySize(1, 3, 6) {
		t.Run(strconv.Itoa(run), func(t *testing.T) {
			c, rng := newDisasterCluster(t, 3), harness.NewRand(harness.Seed(t), run)
			createNamespaces(c.Cluster)
			changeRandomly(t, c.Members[0], rng, 400)
			c.RunWhenReady(c.Members[0], "repair")
			var want map[string]string
			survivor, backup := c.recoverFromStaleNode(func() {
				changeRandomly(t, c.Members[0], rng, 200)
				want = observe(t, c.Members[0])
			})
			c.MustRunCLI(survivor, "restore", backup, "--merge", "--overwrite")
			expectState(t, "the merge", survivor, want)

			target := &harness.Cluster{T: t, Flags: c.Flags}
			target.GrowTo(1)
			target.RunWhenReady(target.Members[0], "restore", backup)
			expectState(t, "the restore", target.Members[0], want)
		})
	}
}

func TestMergeRestoresChangedTTLs(t *testing.T) {
	c := newDisasterCluster(t, 3)
	createNamespaces(c.Cluster)
	at := func(seconds int) string { return fmt.Sprint("@", (time.Now().Unix()/1000*1000+int64(seconds))*1000) }
	first, longer, shorter := at(20000), at(30000), at(10000)
	forEachKey := func(m *harness.Member, format, name, expiry string) (replies []string) {
		conn := connectExtended(t, m)
		for _, prefix := range keyKinds {
			replies = append(replies, request(t, conn, format, prefix+name, expiry))
		}
		return replies
	}
	changed := map[string]string{"persisted": "0", "extended": longer, "shortened": shorter, "touched-since": shorter}
	for name := range changed {
		forEachKey(c.Members[0], "ms %s 1 T%s\r\nv\r\n", name, first)
	}
	c.RunWhenReady(c.Members[0], "repair")
	survivor, backup := c.recoverFromStaleNode(func() {
		for name, expiry := range changed {
			forEachKey(c.Members[0], "mg %s T%s\r\n", name, expiry)
		}
	})
	// A group does not record which of its keys a touch has changed.
	forEachKey(survivor, "mg %s T%s\r\n", "touched-since", longer)
	c.ExpectCLI(1, `1 of the keys, although the backup's may be newer; for example: ["group:touched-since"]`,
		survivor, "restore", backup, "--merge")
	changed["touched-since"], changed["persisted"] = longer, "-1"
	for name, want := range changed {
		for i, got := range forEachKey(survivor, "mg %s t%s\r\n", name, "") {
			if strings.TrimPrefix(got, "HD t") != want {
				t.Errorf("%s%s: got %q, want the expiration time %s", keyKinds[i], name, got, want)
			}
		}
	}
}

// A restored key counts as written since the recovery, so a second merge cannot replace it.
func TestMergeInWrongOrderIsReported(t *testing.T) {
	c, older := newDisasterCluster(t, 3), t.TempDir()
	survivor, newer := c.recoverFromStaleNode(func() {
		c.setAll(c.Members[0], "monday")
		c.MustRunCLI(c.Members[0], "backup", older)
		c.setAll(c.Members[0], "tuesday")
	})
	c.ExpectCLI(2, "--merge", survivor, "recover", "--acknowledge")
	c.ExpectCLI(0, "stored 200 keys", survivor, "restore", older, "--merge")
	c.ExpectCLI(1, "200 of the keys, which a client or the merge of an older backup", survivor, "restore", newer,
		"--merge")
	c.ExpectCLI(0, "stored 0 keys", survivor, "restore", older, "--merge")
	c.MustRunCLI(survivor, "restore", newer, "--prefix=key", "--overwrite")
	c.expectAll(survivor, "tuesday")
	c.ExpectCLI(0, "acknowledged", survivor, "recover", "--acknowledge")
}
