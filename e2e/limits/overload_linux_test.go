package limits

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/internal/base/wait"
	"unkai/internal/test/procfs"
	"unkai/internal/test/testenv"
)

// burst is one request that many clients send at once.
type burst struct {
	name     string
	clients  int
	isRedis  bool
	request  func(client int) net.Buffers
	lastLine string // Of each reply
	replies  int
}

// send returns the number of clients that got an error, and one of the errors.
func (b burst) send(addrs ...string) (failed int, sample error) {
	errs, start := make(chan error), make(chan struct{})
	for i := range b.clients {
		conn, err := net.Dial("tcp", addrs[i%len(addrs)])
		go func() {
			if <-start; err == nil {
				err = errors.Join(b.exchange(conn, i), conn.Close())
			}
			errs <- err
		}()
	}
	close(start)
	for range b.clients {
		if err := <-errs; err != nil {
			failed++
			sample = err
		}
	}
	return failed, sample
}

func (b burst) exchange(conn net.Conn, client int) error {
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		return err
	}
	request := b.request(client)
	if _, err := request.WriteTo(conn); err != nil {
		return err
	}
	for in, left := bufio.NewReaderSize(conn, 64<<10), b.replies; left > 0; {
		switch line, err := in.ReadSlice('\n'); {
		case errors.Is(err, bufio.ErrBufferFull): // Within a value
		case err != nil:
			return err
		case bytes.Contains(line, []byte("ERR")) || line[0] == '-':
			return errors.New(string(line))
		case string(line) == b.lastLine+"\r\n":
			left--
		}
	}
	return nil
}

const burstKeys = 100

func setBurst(clients, depth, size int) burst {
	value := append(bytes.Repeat([]byte("v"), size), "\r\n"...)
	return burst{fmt.Sprint(depth, " sets of ", size), clients, false, func(client int) (out net.Buffers) {
		for i := range depth {
			out = append(out, fmt.Appendf(nil, "set k%d.%d 0 0 %d\r\n", size, (client*depth+i)%(burstKeys*depth), size), value)
		}
		return out
	}, "STORED", depth}
}

// readBurst has each client read depth of the given number of keys in one command.
func readBurst(command string, clients, depth, keys, size int) burst {
	b := burst{fmt.Sprintf("%s of %d in %d keys of %d", command, depth, keys, size), clients, command == "MGET", nil, "END", 1}
	suffix := "\r\n"
	if b.isRedis {
		suffix += "PING\r\n"
		b.lastLine = "+PONG"
	}
	b.request = func(client int) net.Buffers {
		line := []byte(command)
		for i := range depth {
			line = fmt.Appendf(line, " k%d.%d", size, (client+i)%keys)
		}
		return net.Buffers{append(line, suffix...)}
	}
	return b
}

// launchGatewayAs starts a gateway as the process of m, and waits until it is ready.
func launchGatewayAs(c *harness.Cluster, m *harness.Member, redisAddr string) {
	addr, httpAddr := harness.FreeAddr(c.T), harness.FreeAddr(c.T)
	m.Process = harness.StartProcess(c.T, "gateway", "sh", append(m.CommandPrefix[1:], harness.BinaryPath(c.T), "gateway",
		"--join", c.Members[0].Peer, "--listen", addr, "--http", httpAddr, "--redis", redisAddr)...)
	m.Addr, m.HTTPAddr = addr, httpAddr
	m.AwaitServing(c.T)
	c.AwaitReady(m)
}

// No burst kills a node or gateway that has 256 MiB, or fails a client.
func TestBurstsWithinMemoryLimit(t *testing.T) {
	harness.RequireFullTier(t)
	c := &harness.Cluster{T: t, UseDefaultTimeout: true}
	redisAddrs := []string{harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t)}
	for i := range 3 {
		c.Members = append(c.Members, cgroup.NewSmallMember(t))
		c.LaunchNode(i, c.Members[0].Peer, "--redis", redisAddrs[i], "--cache", "68MiB")
		c.Members[i].AwaitLog(t, `"msg":"serving"`)
	}
	c.AwaitStable(3)
	gateway := cgroup.NewSmallMember(t)
	c.Members = append(c.Members, gateway)
	launchGatewayAs(c, gateway, redisAddrs[3])
	send := func(b burst, at int) {
		addr, start := c.Members[at].Addr, time.Now()
		if b.isRedis {
			addr = redisAddrs[at]
		}
		failed, err := b.send(addr)
		t.Logf("%s, %s: %d of %d clients failed in %v: %v", c.Members[at].Name, b.name, failed, b.clients, time.Since(start).Round(time.Millisecond), err)
		if err != nil { // Only the log says why a server has closed a connection
			t.Errorf("%s has just printed:\n%s", c.Members[at].Name, c.Members[at].Output.Tail())
		}
	}
	checkAlive := func() {
		var peaks []int64
		for _, m := range c.Members {
			peak, err := procfs.ReadField(m.Cmd.Process.Pid, "status", "VmHWM")
			if err != nil {
				t.Fatalf("%s was killed: %v", m.Name, err)
			}
			peaks = append(peaks, peak>>10)
		}
		t.Logf("peak memory in MiB: %v", peaks)
	}
	const large, medium = 1_000_000, 16_000
	const alwaysWritable = large - 1000 // Keys are named after their size
	c.MustRunCLI(c.Members[0], "namespace", "set", fmt.Sprintf("k%d.", alwaysWritable), "--r", "1", "--w", "2", "--yes")
	for _, m := range c.Members {
		c.AwaitReady(m)
	}
	for _, b := range []burst{
		setBurst(300, 1, large),
		setBurst(300, 1, alwaysWritable),
		setBurst(300, 1, medium),
		readBurst("gat 0", 600, 1, 1, large), // No process has read a large value yet
		readBurst("get", 600, 1, 1, large),
		readBurst("get", 600, 1, burstKeys, alwaysWritable),
		readBurst("MGET", 300, 100, burstKeys, medium),
		readBurst("get", 600, 1, burstKeys, large),
		readBurst("get", 500, 50, burstKeys, medium), // The reply buffers alone exceed the budget
	} {
		for _, at := range []int{3, 0} {
			send(b, at)
			checkAlive()
		}
	}
	// At a new gateway, each request holds some values while it waits for the others.
	for _, clients := range []int{118, 400} {
		gateway.Kill(t)
		launchGatewayAs(c, gateway, redisAddrs[3])
		send(readBurst("gat 0", 100, 4, burstKeys, medium), 3) // The limit on the work grows
		send(readBurst("gat 0", clients, 4, burstKeys, large), 3)
		checkAlive()
	}
	for _, mix := range [][]burst{
		{readBurst("gat 0", 90, 47, burstKeys, medium), readBurst("gat 0", 250, 2, burstKeys, large)},
		{readBurst("get", 60, 30, 5, medium), readBurst("get", 600, 1, 5, large)},
		{readBurst("get", 60, 30, 5, medium), readBurst("get", 600, 1, 5, alwaysWritable)},
		{setBurst(400, 20, medium), readBurst("MGET", 400, 1, 40, alwaysWritable)}, // The sets arrive as short batches
	} {
		for _, at := range []int{3, 1} {
			wait.ForEach(mix, func(_ int, b burst) { send(b, at) })
			checkAlive()
		}
	}
	// The node with its own clients falls behind, while the others acknowledge the gateway's writes.
	wait.ForEach([]burst{setBurst(250, 17, 100_000), setBurst(224, 1, large)}, func(i int, b burst) { send(b, 2+i) })
	checkAlive()
	// The backlog at the node that serves the reads makes it slow. Its keys move while it has writes in progress.
	for range 6 {
		var running sync.WaitGroup
		running.Go(func() { send(setBurst(485, 34, medium), 3) })
		running.Go(func() { send(readBurst("MGET", 239, 16, 92, 100_000), 1) })
		running.Wait()
		checkAlive()
	}
	r := harness.NewRand(harness.Seed(t), 0)
	seconds := harness.EnvInt("UNKAI_E2E_MIX_SECONDS", testenv.BySize[int64](60, 60, 600))
	for end := time.Now().Add(time.Duration(seconds) * time.Second); time.Now().Before(end); checkAlive() {
		var running sync.WaitGroup
		for range 2 {
			size, clients := []int{medium, 100_000, large, alwaysWritable}[r.IntN(4)], 1+r.IntN(500)
			depth := 1 + r.IntN(min(1+400*large/size/clients, burstKeys))
			b, at := setBurst(clients, depth, size), r.IntN(4)
			if command := []string{"", "get", "gat 0", "MGET"}[r.IntN(4)]; command != "" {
				b = readBurst(command, clients, depth, 1+r.IntN(burstKeys), size)
			}
			running.Go(func() { send(b, at) })
		}
		running.Wait()
	}
}

func TestDeepPipelinesWaitTheirTurn(t *testing.T) {
	harness.RequireFullTier(t)
	group := cgroup.New(t, "cpu")
	c := &harness.Cluster{T: t, UseDefaultTimeout: true}
	for i := range 3 {
		c.Members = append(c.Members, &harness.Member{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	group.LimitCPU(0.2)
	defer group.LimitCPU(2)
	for _, b := range []burst{setBurst(3, 128, 1000), setBurst(150, 128, 1000), setBurst(3, 128, 1000)} {
		start := time.Now()
		if failed, err := b.send(c.Endpoints()...); failed > 0 {
			t.Errorf("%d of %d clients failed: %v", failed, b.clients, err)
		}
		t.Logf("%d clients: %.0f sets/s", b.clients, float64(b.clients*b.replies)/time.Since(start).Seconds())
	}
}
