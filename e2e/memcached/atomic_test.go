package memcached

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

const (
	numConns   = 64
	opsPerConn = 50
)

// Concurrent increments are neither lost nor applied twice.
func TestIncrementsAreExact(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set n 0 0 1\r\n0\r\n", "STORED")
		results := make(chan string, numConns*opsPerConn)
		harness.RunConcurrently(t, p, numConns, func(i int, conn *harness.Conn) error {
			for j := range opsPerConn {
				request := "incr n 1\r\n"
				if (i+j)%2 == 0 {
					request = "ma n v\r\n"
				}
				r, err := conn.RequestOne("%s", request)
				if err != nil {
					return err
				}
				if _, number, ok := strings.Cut(r, "\n"); ok {
					r = number
				}
				results <- r
			}
			return nil
		})
		close(results)
		seen := map[string]bool{}
		for r := range results {
			if seen[r] {
				t.Errorf("two clients received %q", r)
			}
			seen[r] = true
		}
		conn.ExpectReply(t, "get n\r\n", fmt.Sprintf("VALUE n 0 %d\n%d\nEND", len(strconv.Itoa(numConns*opsPerConn)), numConns*opsPerConn))
	})
}

// Concurrent read and cas loops on one key lose no update.
func TestCASLoopIsExact(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set n 0 0 1\r\n0\r\n", "STORED")
		const rounds = 10
		harness.RunConcurrently(t, p, numConns, func(_ int, conn *harness.Conn) error {
			for done := 0; done < rounds; {
				r, err := conn.RequestOne("mg n v c\r\n")
				if err != nil {
					return err
				}
				head, value, _ := strings.Cut(r, "\n")
				unique := head[strings.LastIndex(head, "c")+1:]
				n, err := strconv.Atoi(value)
				if err != nil {
					return err
				}
				next := strconv.Itoa(n + 1)
				r, err = conn.RequestOne("cas n 0 0 %d %s\r\n%s\r\n", len(next), unique, next)
				switch {
				case err != nil:
					return err
				case r == "STORED":
					done++
				case r != "EXISTS":
					return harness.UnexpectedReply(r)
				}
			}
			return nil
		})
		conn.ExpectReply(t, "mg n v\r\n", fmt.Sprintf("VA 3\n%d", numConns*rounds))
	})
}

// An uncontended cas never returns EXISTS, however busy the server is.
func TestUncontendedCASSucceeds(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		harness.RunConcurrently(t, p, numConns, func(i int, conn *harness.Conn) error {
			r, err := conn.RequestOne("ms k%d 1 c\r\n0\r\n", i)
			for range opsPerConn {
				if err != nil {
					return err
				}
				unique, ok := strings.CutPrefix(r, "HD c")
				if !ok {
					return harness.UnexpectedReply(r)
				}
				r, err = conn.RequestOne("ms k%d 1 C%s c\r\n1\r\n", i, unique)
			}
			return err
		})
	})
}

// Exactly one client wins each race of adds, deletes, or mg commands that create or refresh an
// item.
func TestRacingCommandsHaveOneWinner(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		for _, race := range []struct{ name, prepare, request, win, lose string }{
			{"add", "", "add KEY 0 0 1\r\nx\r\n", "STORED", "NOT_STORED"},
			{"ms E", "", "ms KEY 1 ME\r\nx\r\n", "HD", "NS"},
			{"delete", "set KEY 0 0 1\r\nx\r\n", "delete KEY\r\n", "DELETED", "NOT_FOUND"},
			{"md", "set KEY 0 0 1\r\nx\r\n", "md KEY\r\n", "HD", "NF"},
			{"mg N", "", "mg KEY N100 s\r\n", "HD s0 W", "HD s0 Z"},
			{"mg of a stale item", "set KEY 0 0 1\r\nx\r\nmd KEY I\r\n", "mg KEY s\r\n", "HD s1 X W", "HD s1 Z X"},
		} {
			t.Run(race.name, func(t *testing.T) {
				const rounds = 10
				conn := harness.Connect(t, p)
				key := func(round int) string { return fmt.Sprintf("%s-%d", strings.ReplaceAll(race.name, " ", "-"), round) }
				for round := range rounds {
					conn.MustRequest(t, strings.ReplaceAll(race.prepare, "KEY", key(round)))
				}
				wins := make(chan int, numConns*rounds)
				harness.RunConcurrently(t, p, numConns, func(_ int, conn *harness.Conn) error {
					for round := range rounds {
						r, err := conn.RequestOne("%s", strings.ReplaceAll(race.request, "KEY", key(round)))
						switch {
						case err != nil:
							return err
						case r == race.win:
							wins <- round
						case r != race.lose:
							return harness.UnexpectedReply(r)
						}
					}
					return nil
				})
				close(wins)
				winners := map[int]int{}
				for round := range wins {
					winners[round]++
				}
				for round := range rounds {
					if winners[round] != 1 {
						t.Errorf("%d winners of %s", winners[round], key(round))
					}
				}
			})
		}
	})
}

// Different commands on one key are serialized: every appended or prepended token appears once.
func TestMixedCommandsAreAtomic(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set k 5 0 1\r\n|\r\n", "STORED")
		const writers, each = 16, 20
		harness.RunConcurrently(t, p, writers, func(i int, conn *harness.Conn) error {
			for j := range each {
				token := fmt.Sprintf("%d.%d;", i, j)
				var r string
				var err error
				switch (i + j) % 4 {
				case 0:
					r, err = conn.RequestOne("append k 0 0 %d\r\n%s\r\n", len(token), token)
				case 1:
					r, err = conn.RequestOne("prepend k 0 0 %d\r\n%s\r\n", len(token), token)
				case 2:
					r, err = conn.RequestOne("ms k %d MA\r\n%s\r\n", len(token), token)
				default:
					r, err = conn.RequestOne("touch k 1000\r\nms k %d MP q\r\n%s\r\n", len(token), token)
				}
				if err != nil {
					return err
				}
				if r != "STORED" && r != "HD" && r != "TOUCHED" {
					return harness.UnexpectedReply(r)
				}
			}
			return nil
		})
		replies, err := conn.RoundTrip([]byte("get k\r\n"))
		if err != nil || len(replies) != 2 || !strings.HasPrefix(replies[0].Line, "VALUE k 5 ") {
			t.Fatalf("get k: got %v, %v", replies, err)
		}
		tokens := strings.Split(strings.Replace(strings.TrimSuffix(string(replies[0].Value), "\r\n"), "|", "", 1), ";")
		seen := map[string]int{}
		for _, token := range tokens {
			if token != "" {
				seen[token]++
			}
		}
		for i := range writers {
			for j := range each {
				if token := fmt.Sprintf("%d.%d", i, j); seen[token] != 1 {
					t.Errorf("%s appears %d times, want 1", token, seen[token])
				}
			}
		}
		if len(seen) != writers*each {
			t.Errorf("%d tokens, want %d", len(seen), writers*each)
		}
	})
}
