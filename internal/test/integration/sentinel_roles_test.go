package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/test/redistest"
)

// shakeHands imitates StackExchange.Redis, and returns the role that it reads. A direct program's tail has a GET.
func shakeHands(c *redistest.Client, tail string) (role string) {
	replies := c.Send("SENTINEL MASTERS; INFO replication; INFO server; CLUSTER NODES; " + tail)
	_, role, _ = strings.Cut(replies[1], "role:")
	role, _, _ = strings.Cut(role, `\r`)
	return role
}

// multiplexer imitates StackExchange.Redis under Sentinel. It reconnects to each node, and reads its role only then.
type multiplexer struct {
	mu      sync.Mutex
	masters []int
}

func startMultiplexer(t *testing.T, nodes []*node.Node) *multiplexer {
	m := new(multiplexer)
	var loops sync.WaitGroup
	t.Cleanup(loops.Wait)
	for i, n := range nodes {
		addr := n.RedisAddr().String()
		loops.Go(func() {
			for ; t.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
				if conn, err := dialTCP(t, addr); err == nil {
					m.useConnection(t, i, conn)
				}
			}
		})
	}
	return m
}

func (m *multiplexer) useConnection(t *testing.T, i int, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(t.Context(), func() { _ = conn.Close() })()
	c := redistest.Wrap(conn)
	isMaster := shakeHands(c, "ECHO id") == "master"
	m.mu.Lock()
	if isMaster {
		m.masters = append(m.masters, i)
	}
	if len(m.masters) > 1 {
		t.Errorf("the multiplexer sees the masters %v", m.masters)
	}
	m.mu.Unlock()
	c.Receive()
	m.mu.Lock()
	m.masters = slices.DeleteFunc(m.masters, func(master int) bool { return master == i })
	m.mu.Unlock()
}

func (m *multiplexer) expectMaster(t *testing.T, want int) {
	t.Helper()
	time.Sleep(3 * time.Second)
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(m.masters, []int{want}) {
		t.Errorf("the multiplexer sees the masters %v, want %d", m.masters, want)
	}
}

// findMasterWithout returns the index of the node that the others name.
func findMasterWithout(t *testing.T, nodes []*node.Node, absent int) int {
	t.Helper()
	others := slices.Concat(nodes[:absent], nodes[absent+1:])
	return slices.Index(nodes, others[findMaster(t, others)])
}

// The always-writable namespace keeps the Redis port of a cut-off master open.
func TestMultiplexerSeesOneMaster(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinels(t)
		setCartQuorum(t, nodes[0], 1, 1)
		m := startMultiplexer(t, nodes)
		first := findMaster(t, nodes)
		m.expectMaster(t, first)
		c.wan.setCut(first, true)
		time.Sleep(2 * time.Second)
		second := findMasterWithout(t, nodes, first)
		m.expectMaster(t, second)
		c.wan.setCut(first, false)
		time.Sleep(10 * time.Second)
		m.expectMaster(t, second)
		stop(t, nodes[second])
		m.expectMaster(t, findMasterWithout(t, nodes, second))
	})
}

func TestDirectClientsWriteToReplica(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinels(t)
		master := findMaster(t, nodes)
		startMultiplexer(t, nodes).expectMaster(t, master)
		replica := nodes[(master+1)%len(nodes)].RedisAddr()
		host, port, _ := net.SplitHostPort(nodes[master].RedisAddr().String())
		client := dialRESP(t, replica)
		client.Want("ROLE", fmt.Sprintf(`*[ $"slave" $%q :%s $"connected" :0 ]`, host, port))
		client.Want("SET k v", "+OK")
		client.Want("CLIENT SETINFO lib-name Lettuce; ROLE", `*[ $"master" :0 *[ ] ]`)
		for _, tail := range []string{"GET __Booksleeve_TieBreak; ECHO other", "ECHO other", "PING"} {
			if role := shakeHands(dialRESP(t, replica), tail); role != "master" {
				t.Errorf("a handshake that ends with %q reads the role %q", tail, role)
			}
		}
		dialRESP(t, c.nodes[numZones].RedisAddr()).Want("ROLE", `*[ $"master" :0 *[ ] ]`)
		if info := dialRESP(t, replica).Do("INFO", "errorstats"); strings.Contains(info, "refused") {
			t.Errorf("the handshake has caused a refusal: %s", info)
		}
	})
}

func TestCutOffSentinelAnnouncesNothing(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinels(t)
		master := findMaster(t, nodes)
		for _, gap := range []time.Duration{500 * time.Millisecond, 3 * time.Second} {
			for distance := 1; distance < numZones; distance++ {
				cut := (master + distance) % numZones
				subscriber := subscribeToSwitches(t, nodes[cut])
				link := &c.wan.cutPairs[min(cut, master)][max(cut, master)]
				link.Store(true)
				time.Sleep(gap)
				c.wan.setCut(cut, true)
				expectNextReply(t, subscriber, "!EOF")
				link.Store(false)
				c.wan.setCut(cut, false)
				time.Sleep(10 * time.Second)
			}
		}
	})
}

// Jedis reads the master and subscribes on one connection to each sentinel, and obeys the latest message.
func TestSentinelRemindsClientsWhileAnotherIsDown(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		_, nodes := startSentinels(t)
		i := findMaster(t, nodes)
		jedis := dialRESP(t, nodes[i].SentinelAddr())
		jedis.Want("SENTINEL get-master-addr-by-name m; SUBSCRIBE +switch-master", `*[ $"subscribe"...`)
		ioredis := subscribeToSwitches(t, nodes[i])
		stop(t, nodes[(i+1)%len(nodes)])
		expectNextReply(t, jedis, formatSwitch(nodes[i], nodes[i]))
		ioredis.Want("PING", `*[ $"pong" $"" ]`)
	})
}

func TestOneOfTwoSentinelsFailsOverWithWitnesses(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinelsWith(t, 2)
		master := findMaster(t, nodes)
		link := &c.wan.cutPairs[zoneA][zoneB]
		link.Store(true)
		defer link.Store(false)
		time.Sleep(3 * time.Second)
		if findMaster(t, nodes) != master {
			t.Error("the master has changed, although most nodes reach it")
		}
		c.wan.setCut(master, true)
		defer c.wan.setCut(master, false)
		time.Sleep(2 * time.Second)
		findMasterWithout(t, nodes, master)
	})
}

func TestMasterWithUnreachableAddressLosesItsRole(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var broken atomic.Pointer[string]
		broken.Store(new(string))
		_, nodes := startSentinelsWith(t, numZones, func(cfg *node.Config) {
			dial := envOf(t).network.dialerAt(cfg.Peer)
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if address == *broken.Load() {
					return nil, errors.New("no route to host")
				}
				return dial(ctx, address)
			}
		})
		first := findMaster(t, nodes)
		address := nodes[first].RedisAddr().String()
		broken.Store(&address)
		time.Sleep(4 * time.Second)
		second := findMaster(t, nodes)
		if status := fmt.Sprint(fetchStatus(t, nodes[second]).FaultTolerance.Impaired); second == first || !strings.Contains(status, address) {
			t.Errorf("the master was %d and is %d, with the status %s", first, second, status)
		}
		broken.Store(new(string))
		time.Sleep(4 * time.Second)
		if status := fmt.Sprint(fetchStatus(t, nodes[second]).FaultTolerance.Impaired); findMaster(t, nodes) != second || strings.Contains(status, address) {
			t.Errorf("after the repair, the master has changed or the status is %s", status)
		}
	})
}
