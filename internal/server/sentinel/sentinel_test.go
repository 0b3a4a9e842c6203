package sentinel

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer/rpc"
	"unkai/internal/server/frontend"
	"unkai/internal/test/peertest"
	"unkai/internal/test/redistest"
)

// testPort is node 1 of two. It is the master until its fitness falls.
type testPort struct {
	*Directory
	front     *frontend.Server
	fitness   atomic.Int64
	bootID    atomic.Uint64
	demotions int
}

var secondOffer = offer{BootID: 1, Name: "m", Redis: "[::2]:6379", Sentinel: "b:26379", Fitness: Fit, Since: 200}

func newTestPort(t *testing.T) *testPort {
	log := slog.New(slog.DiscardHandler)
	p := &testPort{front: frontend.New(frontend.Config{Log: log, MaxConns: 10})}
	p.bootID.Store(1)
	p.Directory = NewDirectory(Config{
		Self:        1,
		Name:        "m",
		Redis:       "a:6379",
		RPC:         rpc.NewEndpoint(1, peertest.New(peertest.Node{})),
		Members:     func() []unkai.NodeID { return []unkai.NodeID{1, 2} },
		IsReachable: func(unkai.NodeID) bool { return true },
		BootID:      func(unkai.NodeID) uint64 { return p.bootID.Load() },
		Fitness:     func() Fitness { return Fitness(p.fitness.Load()) },
		OnDemoted:   func() { p.demotions++ },
		Now:         func() int64 { return 100 },
		Log:         log,
	})
	p.recordOffer(2, secondOffer)
	p.setFitness(Fit)
	t.Cleanup(func() {
		if err := p.front.Shutdown(context.Background()); err != nil || p.front.Stats().Panics > 0 {
			t.Errorf("after shutdown: %v, %d panics", err, p.front.Stats().Panics)
		}
	})
	return p
}

func (p *testPort) setFitness(f Fitness) {
	p.fitness.Store(int64(f))
	p.Announce(context.Background())
}

func (p *testPort) dial(t *testing.T) *redistest.Client {
	client, server := net.Pipe()
	c := p.front.Admit(server)
	go c.Serve(New(p.front, p.Directory)(c))
	return redistest.New(t, client)
}

var exchanges = [][2]string{
	{"PING", "+PONG"},
	{"ROLE", `*[ $"sentinel" *[ $"m" ] ]`},
	{"CLIENT SETNAME app; CLIENT GETNAME", `$"app"`},
	{"SENTINEL GET-MASTER-ADDR-BY-NAME m", `*[ $"a" $"6379" ]`},
	{"SENTINEL GET-MASTER-ADDR-BY-NAME other", "*nil"},
	{"SENTINEL MASTERS", `*[ *[ $"name" $"m" $"ip" $"a" $"port" $"6379"...`},
	{"SENTINEL MASTER other", "-ERR No such master with that name"},
	{"SENTINEL MASTER", "-ERR wrong number..."},
	{"SENTINEL SENTINELS m", `*[ *[ $"name" $"` + formatRunID(2) + `" $"ip" $"b" $"port" $"26379"...`},
	{"SENTINEL SLAVES m", "*[ ]"},
	{"SENTINEL FAILOVER m", "-ERR unknown subcommand 'FAILOVER'"},
	{"GET k", "-ERR unknown command 'GET'; this is a Sentinel port..."},
	{"UNSUBSCRIBE", `*[ $"unsubscribe" $nil :0 ]`},
	{"SUBSCRIBE x; SUBSCRIBE x; PSUBSCRIBE x", `*[ $"psubscribe" $"x" :2 ]`},
	{"PING", `*[ $"pong" $"" ]`},
	{"PUNSUBSCRIBE; UNSUBSCRIBE x", `*[ $"unsubscribe" $"x" :0 ]`},
	{"HELLO 3; SENTINEL MASTER m", `%[ $"name" $"m"...`},
	{"SUBSCRIBE " + strings.Repeat("x", maxChannelLen+1), "-ERR a connection may have..."},
}

func TestReplies(t *testing.T) {
	p := newTestPort(t)
	c := p.dial(t)
	for _, e := range exchanges {
		c.Want(e[0], e[1])
	}
	if refusals := fmt.Sprint(p.front.Refusals()); !strings.Contains(refusals, "--sentinel-name") {
		t.Errorf("a wrong master name is not reported: %s", refusals)
	}
}

func TestSlowMasterIsTheLastResort(t *testing.T) {
	p := newTestPort(t)
	c := p.dial(t)
	c.Want("HELLO 3; PSUBSCRIBE *", `>[ $"psubscribe" $"*" :1 ]`)
	expectSwitch := func(event string) {
		t.Helper()
		if got := c.Receive(); !strings.Contains(got, `$"+sdown" $"master `+event[:len("m a")]) {
			t.Errorf("got %s, want +sdown", got)
		}
		if got := c.Receive(); got != `>[ $"pmessage" $"*" $"+switch-master" $"`+event+`" ]` || p.demotions != 1 {
			t.Errorf("got %s after %d demotions, want %q after 1", got, p.demotions, event)
		}
	}
	p.setFitness(LastResort)
	expectSwitch("m a 6379 ::2 6379")
	p.bootID.Add(1) // Node 2 restarts
	p.refreshView()
	expectSwitch("m ::2 6379 a 6379")
	p.setFitness(Unfit)
	p.dial(t).Want("SENTINEL MASTERS", "!EOF")
}

func TestDelayedOfferIsIgnored(t *testing.T) {
	p := newTestPort(t)
	p.recordOffer(2, offer{BootID: 1, Name: "m", Since: secondOffer.Since + 1})
	p.recordOffer(2, secondOffer)
	p.recordOffer(2, offer{BootID: 9, Name: "m", Fitness: Fit})
	if p.setFitness(Unfit); p.refreshView().hasMaster() {
		t.Error("a node that has withdrawn is the master")
	}
}

func TestStalledSubscriberDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPort(t)
		stalled := p.dial(t)
		reading := p.dial(t)
		stalled.Do("SUBSCRIBE", switchChannel)
		reading.Do("SUBSCRIBE", switchChannel)
		start := time.Now()
		p.setFitness(LastResort)
		if got := reading.Receive(); !strings.Contains(got, "message") || time.Since(start) > 0 {
			t.Errorf("got %s after %v", got, time.Since(start))
		}
	})
}

func TestValidate(t *testing.T) {
	for _, test := range []struct {
		settings Settings
		redis    string
		want     string
	}{
		{Settings{}, "", "<nil>"},
		{Settings{Listen: ":1", Name: "m"}, ":2", "<nil>"},
		{Settings{Listen: ":1", Name: "m", AdvertiseRedis: "db:2"}, "localhost:2", "<nil>"},
		{Settings{Listen: ":1", Name: "m"}, "localhost:2", "other machines"},
		{Settings{Listen: ":1", Name: "m"}, "", "requires --redis"},
		{Settings{Listen: "1", Name: "m"}, ":2", "not HOST:PORT"},
		{Settings{Listen: ":1", Name: "a b"}, ":2", "without spaces"},
		{Settings{Listen: ":1", Name: "m", AdvertiseSentinel: "0.0.0.0:1"}, ":2", "can connect to"},
		{Settings{AdvertiseRedis: "db:2"}, ":2", "requires --sentinel"},
	} {
		if err := test.settings.Validate(test.redis); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func FuzzRequests(f *testing.F) {
	for _, e := range exchanges {
		f.Add(strings.ReplaceAll(e[0]+"; INFO; ", "; ", "\r\n"))
	}
	f.Add("*2\r\n$4\r\nPING\r\n$99999\r\nx")
	f.Fuzz(func(t *testing.T, input string) {
		c := newTestPort(t).dial(t) // Its cleanup checks for panics
		go func() { _, _ = io.Copy(io.Discard, c) }()
		_, _ = io.WriteString(c, input) // The port may close the connection
	})
}
