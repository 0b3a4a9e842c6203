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

	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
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

// secondOffer has no vote, so node 1 decides alone.
var secondOffer = offer{BootID: 1, Name: "m", Redis: "[::2]:6379", Sentinel: "b:26379", Fitness: Fit, Since: 200}

func newTestPort(t *testing.T) *testPort {
	log := slog.New(slog.DiscardHandler)
	p := &testPort{front: frontendtest.New(frontend.Config{Log: log, MaxConns: 10})}
	p.bootID.Store(1)
	p.Directory = NewDirectory(Config{
		Self:        1,
		RPC:         rpc.NewEndpoint(1, peertest.New(peertest.Node{})),
		Members:     func() []kv.NodeID { return []kv.NodeID{1, 2} },
		IsReachable: func(kv.NodeID) bool { return true },
		BootID:      func(kv.NodeID) uint64 { return p.bootID.Load() },
		Name:        "m",
		Redis:       "a:6379",
		Fitness:     func() Fitness { return Fitness(p.fitness.Load()) },
		OnDemoted:   func() { p.demotions++ },
		Now:         func() int64 { return 100 },
		Log:         log,
	})
	p.recordOffer(2, secondOffer)
	p.setFitness(Fit)
	t.Cleanup(func() {
		if err := p.front.Shutdown(context.Background()); err != nil || frontendtest.ReadStats(p.front).Panics > 0 {
			t.Errorf("after shutdown: %v, %d panics", err, frontendtest.ReadStats(p.front).Panics)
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
	c := frontendtest.Admit(p.front, server)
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
	{"SENTINEL SLAVES m", `*[ *[ $"name" $"[::2]:6379"...`},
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

// Telegraf drops a sentinel's measurement if it has no uptime.
func TestInfoReportsUptime(t *testing.T) {
	if info := newTestPort(t).dial(t).Do("INFO", "all"); !strings.Contains(info, "uptime_in_seconds:") {
		t.Errorf("INFO is %s", info)
	}
}

func TestSlowMasterIsTheLastResort(t *testing.T) {
	p := newTestPort(t)
	c := p.dial(t)
	c.Want("HELLO 3; PSUBSCRIBE *", `>[ $"psubscribe" $"*" :1 ]`)
	expectSwitch := func(event string) {
		t.Helper()
		got := c.Receive()
		for strings.Contains(got, " @ m ") { // About a replica or a sentinel
			got = c.Receive()
		}
		if !strings.Contains(got, `$"+sdown" $"master `+event[:len("m a")]) {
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
	p.askWitnesses(t.Context())
	expectSwitch("m ::2 6379 a 6379")
	p.setFitness(Unfit)
	p.dial(t).Want("SENTINEL MASTERS", "!EOF")
}

func TestReplicasAndTheirEvents(t *testing.T) {
	p := newTestPort(t)
	c := p.dial(t)
	c.Want("PSUBSCRIBE *", `*[ $"psubscribe" $"*" :1 ]`)
	second := secondOffer
	second.Vote = 1
	for _, step := range []struct {
		fitness  Fitness
		sentinel string
		flags    string
		events   []string
	}{
		{Fit, "b:26379", "slave", nil},
		{LastResort, "b:26379", "s_down,slave,disconnected", []string{`"+sdown" $"slave `}},
		{Unfit, "b:26379", "s_down,slave,disconnected", []string{`"+sdown" $"sentinel ` + formatRunID(2) + ` b 26379 @ m a 6379"`}},
		{Fit, "b:26379", "slave", []string{`"-sdown" $"slave `, `"-sdown" $"sentinel `}},
		{Fit, "c:26379", "slave", []string{`"+slave" $"slave [::2]:6379 ::2 6379 @ m a 6379"`, `"+sentinel"`}},
	} {
		second.Sequence++
		second.Fitness = step.fitness
		second.Sentinel = step.sentinel
		p.mu.Lock()
		p.recordOffer(2, second)
		p.mu.Unlock()
		if got := p.dial(t).Do("SENTINEL", "REPLICAS", "m"); !strings.Contains(got, `$"ip" $"::2"`) || !strings.Contains(got, `$"flags" $"`+step.flags+`"`) {
			t.Errorf("got %s, want the flags %s", got, step.flags)
		}
		for _, want := range step.events {
			if got := c.Receive(); !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	}
	p.dial(t).Want("SENTINEL SENTINELS sentinel", "-ERR No such master...")
	if refusals := p.front.Refusals(); len(refusals) > 0 {
		t.Errorf("the reaction of StackExchange.Redis to +sentinel is reported: %v", refusals)
	}
}

func TestDecide(t *testing.T) {
	type ids = []kv.NodeID
	for name, test := range map[string]struct {
		election
		want           kv.NodeID
		needsWitnesses bool
	}{
		"the only sentinel":           {election{own: offer{Vote: 1}, eligible: 1}, 1, false},
		"no candidate":                {election{current: 2, voters: []offer{{Vote: 2}, {Vote: 2}}, eligible: 3}, 0, false},
		"two of three":                {election{current: 3, own: offer{Vote: 1}, voters: []offer{{Vote: 1}}, eligible: 3, rivals: ids{3}}, 1, false},
		"another reaches the master":  {election{current: 3, own: offer{Vote: 1}, voters: []offer{{Vote: 3}}, eligible: 3, rivals: ids{3}}, 3, false},
		"two of five":                 {election{current: 3, own: offer{Vote: 1}, voters: []offer{{Vote: 1}}, eligible: 5, rivals: ids{3}}, 3, true},
		"alone":                       {election{current: 2, own: offer{Vote: 1}, eligible: 2, rivals: ids{2}}, 2, true},
		"alone, with witnesses":       {election{current: 2, own: offer{Vote: 1}, eligible: 2, rivals: ids{2}, witnessed: ids{2}}, 1, false},
		"outvoted":                    {election{current: 1, own: offer{Vote: 1}, voters: []offer{{Vote: 2}, {Vote: 2}}, eligible: 3}, 2, false},
		"new master is out of reach":  {election{current: 4, own: offer{Vote: 1}, voters: []offer{{Vote: 3, Master: 3}}, eligible: 4}, 3, false},
		"another has only a new vote": {election{current: 4, own: offer{Vote: 1}, voters: []offer{{Vote: 3, Master: 4}}, eligible: 4}, 4, false},
	} {
		if got, needsWitnesses := test.decide(); got != test.want || needsWitnesses != test.needsWitnesses {
			t.Errorf("%s: got %v and %v", name, got, needsWitnesses)
		}
	}
}

func TestFindProbeFailure(t *testing.T) {
	never, before, others := probeResult{Error: "e"}, probeResult{Error: "e", HasReached: true}, probeResult{Error: "e", HasReachedAny: true}
	for name, test := range map[string]struct {
		results      []probeResult
		isOwnAddress bool
		want         string
	}{
		"link has failed":        {[]probeResult{before, {}}, false, "e"},
		"prober's link is down":  {[]probeResult{before, {Connected: true}}, true, ""},
		"firewall between nodes": {[]probeResult{never, never}, true, ""},
		"NAT":                    {[]probeResult{others, others}, false, ""},
		"down from the start":    {[]probeResult{others, never}, true, "e"},
	} {
		if got := findProbeFailure(test.results, test.isOwnAddress); got != test.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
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

// Peers keep the offer of a node's earlier process until the new one identifies itself.
func TestUnfitProcessReplacesItsEarlierOffer(t *testing.T) {
	p := newTestPort(t)
	starting := NewDirectory(Config{
		Self: 2, RPC: rpc.NewEndpoint(2, peertest.New(peertest.Node{})), Members: p.cfg.Members,
		IsReachable: p.cfg.IsReachable, BootID: p.cfg.BootID,
		Name: "m", Fitness: func() Fitness { return Unfit }, Log: p.cfg.Log,
	})
	p.bootID.Store(2)
	p.recordOffer(2, starting.refreshView().self.offer)
	if got := p.offers[2]; got.BootID != 2 || got.Fitness != Unfit {
		t.Errorf("the offer is %+v", got)
	}
}

func TestPipelineWaitsOnceForAgreement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPort(t)
		p.recordOffer(2, offer{BootID: 1, Name: "m", Redis: "b:6379", Fitness: Fit, Since: 50, Sequence: 1, Vote: 2})
		p.view.master = p.offers[2]
		p.bootID.Store(2) // No witness confirms that node 2 is down
		start := time.Now()
		p.dial(t).Want("SENTINEL MYID; SENTINEL MYID; SENTINEL MYID", `$"`+formatRunID(1)+`"`)
		if took := time.Since(start); took != agreementTimeout {
			t.Errorf("three requests took %v", took)
		}
	})
}
