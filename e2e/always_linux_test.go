package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// carts is the code of the manual, with what puts some articles into some carts, or shows them.
// That may be done again: who was faster, or a busy machine, can be in the way.
func carts(t *testing.T) (do func(m *member, words ...string) (string, error)) {
	t.Helper()
	need(t, "python3", "python3")
	manual, err := os.ReadFile("../docs/reference/HTTP.md")
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(manual), "```python\n")
	code, _, ok := strings.Cut(code, "```")
	if !ok {
		t.Fatal("the manual has no cart")
	}
	script := filepath.Join(t.TempDir(), "cart.py")
	code += `
import sys
for number in range(int(sys.argv[2])):
    url = sys.argv[1] + str(number)
    for article in sys.argv[3:]:
        put(url, article)
    if len(sys.argv) == 3:
        print(*sorted(cart(url)[0]))
`
	if err := os.WriteFile(script, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(m *member, words ...string) (string, error) {
		url := "http://" + m.http + "/v1/keys/cart:"
		out, err := exec.Command("python3", append([]string{script, url}, words...)...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return string(out), err
	}
}

// One node of five is cut off. Carts, counters and deletes of always writable keys work on both
// sides; when the network is whole again nothing is lost, nothing deleted is back, and all
// nodes say the same. The cart is the one of the manual.
func TestBothSidesOfACut(t *testing.T) {
	t.Parallel()
	const keys, counts = 10, 500
	cart := carts(t)
	fill := func(m *member, article string) {
		t.Helper()
		eventually(t, article+" is in all carts", func() error {
			_, err := cart(m, fmt.Sprint(keys), article)
			return err
		})
	}
	p := &partitioned{cluster: &cluster{t: t}, network: newNetwork(t, hosts)}
	for i := range hosts {
		at := p.network.address(i)
		m := &member{dir: t.TempDir() + "/data", peer: at + ":21011", inside: p.network.inside(i)}
		m.process = &process{addr: at + ":21211", http: at + ":21080"}
		p.members = append(p.members, m)
		p.run(i, p.members[0].peer)
	}
	p.settled(hosts)
	for _, prefix := range []string{"cart:", "hits:", markKey} {
		p.does(p.members[0], "namespace", "set", prefix, "--r", "1", "--w", "1", "--yes")
	}
	w := connect(t, p.members[1].process)
	for i := range keys {
		w.served(t, fmt.Sprintf("set hits:%d 0 0 1\r\n0\r\n", i), "STORED")
		w.served(t, fmt.Sprintf("set hits:gone%d 0 0 3\r\nold\r\n", i), "STORED")
	}
	fill(p.members[2], "bread")

	p.network.cut(t, between([]int{0}, []int{1, 2, 3, 4})...)
	var hits [keys]tallied
	for side, m := range []*member{p.members[0], p.members[3]} {
		w := connect(t, m.process)
		fill(m, []string{"apples", "pears"}[side])
		for i := range keys {
			answer := func(request string) (got string) {
				t.Helper()
				eventually(t, "side "+fmt.Sprint(side)+" answers "+request, func() (err error) {
					got, err = w.attempt(fmt.Sprintf("%s%d\r\n", request, i))
					return err
				})
				return got
			}
			if got := answer("delete hits:gone"); got != "DELETED" && got != "NOT_FOUND" {
				t.Errorf("side %d: delete: %q", side, got)
			}
			if answer("get hits:") == "END" {
				continue // it has no replica here
			}
			for range counts / 100 {
				for _, answer := range strings.Split(w.ask(t, strings.Repeat(fmt.Sprintf("incr hits:%d 1\r\n", i), 100)), "\n") {
					hits[i].add(answer)
				}
			}
		}
	}

	p.network.cut(t)
	eventually(t, "all nodes know what both sides did", func() error {
		var known [keys]string
		for n, m := range p.members {
			w, err := dial(m.process)
			if err != nil {
				return err
			}
			defer w.Close()
			for i := range keys {
				got, err := w.attempt(fmt.Sprintf("get hits:%d\r\nget hits:gone%d\r\n", i, i))
				if err != nil {
					return err
				}
				if n > 0 && got != known[i] {
					return fmt.Errorf("node %d says %q, another one %q", n+1, got, known[i])
				}
				if known[i] = got; !hits[i].explains(got, i) {
					return fmt.Errorf("node %d says %q, counted were %+v", n+1, got, hits[i])
				}
			}
		}
		return nil
	})
	for n, m := range p.members {
		eventually(t, fmt.Sprintf("node %d has all carts", n+1), func() error {
			got, err := cart(m, fmt.Sprint(keys))
			if err == nil && got != strings.Repeat("apples bread pears\n", keys) {
				err = fmt.Errorf("carts are %q", got)
			}
			return err
		})
	}
}

// tallied is how often a key was counted up, and how often that may or may not have been done.
type tallied struct{ sure, doubts int }

func (y *tallied) add(answer string) {
	if _, err := strconv.Atoi(answer); err == nil {
		y.sure++
	} else if !strings.HasPrefix(answer, "SERVER_ERROR not applied") {
		y.doubts++
	}
}

// explains reports whether a counter can be at a number, and the key that was deleted is gone.
func (y *tallied) explains(got string, i int) bool {
	for n := y.sure; n <= y.sure+y.doubts; n++ {
		if number := fmt.Sprint(n); got == fmt.Sprintf("VALUE hits:%d 0 %d\n%s\nEND\nEND", i, len(number), number) {
			return true
		}
	}
	return false
}
