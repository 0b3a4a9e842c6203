package integration_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// dnsRecords holds the records of the fake DNS server.
var dnsRecords sync.Map // string → string, an IPv4 address

// The fake DNS server responds to the queries for slowNames after slowLookupTime, which exceeds the timeout of a dial.
var slowNames sync.Map

const slowLookupTime = 2 * time.Second

func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			_ = serveDNS(server)
			_ = server.Close()
		}()
		return client, nil
	}}
}

// serveDNS responds to one DNS query over TCP.
func serveDNS(c net.Conn) error {
	var size [2]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		return err
	}
	q := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(c, q); err != nil {
		return err
	}
	var labels []string
	at := 12
	for ; q[at] != 0; at += 1 + int(q[at]) {
		labels = append(labels, string(q[at+1:at+1+int(q[at])]))
	}
	if _, isSlow := slowNames.Load(strings.Join(labels, ".")); isSlow {
		time.Sleep(slowLookupTime)
	}
	end := at + 5
	a := append([]byte{q[0], q[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, q[12:end]...)
	switch ip, ok := dnsRecords.Load(strings.Join(labels, ".")); {
	case !ok:
		a[3] |= 3 // NXDOMAIN
	case binary.BigEndian.Uint16(q[at+1:]) == 1:
		a[7] = 1
		a = append(a, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4)
		a = append(a, netip.MustParseAddr(ip.(string)).AsSlice()...)
	}
	_, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(a))), a...))
	return err
}

// Nodes with DNS names find each other after all IP addresses change, as when containers restart.
func TestPeersAreResolvedAfterAddressChange(t *testing.T) {
	testenv.SkipIfShort(t)
	if runtime.GOOS != "linux" {
		testenv.SkipOrFailInCI(t, "requires more than one loopback address")
	}
	t.Parallel()
	dirs := [2]string{t.TempDir(), t.TempDir()}
	run := func(join ...string) (all []*node.Node) {
		for i, dir := range dirs {
			name := fmt.Sprintf("n%d.unkai.test", i)
			host, _, _ := strings.Cut(stableAddr(), ":")
			dnsRecords.Store(name, host)
			all = append(all, startWith(t, func(c *node.Config) {
				c.DataDir, c.Store, c.Peer = dir, node.StoreDisk, name+":11011"
				if i == 0 {
					c.Join = nil
				}
			}, join...))
			if got := all[i].PeerAddr(); got != host+":11011" {
				t.Errorf("the node advertises %s", got)
			}
		}
		return all
	}
	all := run("n0.unkai.test:11011")
	awaitSettled(t, 2, all...)
	dial(t, all[0]).fillKeys(0, 10)
	for _, n := range all {
		stop(t, n)
	}
	all = run()
	awaitSettled(t, 2, all...)
	for _, n := range all {
		dial(t, n).checkKeys(10)
	}
}

func TestSlowLookupsCauseOnlyAWarning(t *testing.T) {
	testenv.SkipIfShort(t)
	if runtime.GOOS != "linux" {
		testenv.SkipOrFailInCI(t, "requires more than one loopback address")
	}
	t.Parallel()
	var all []*node.Node
	var names []string
	for i := range 3 {
		name := fmt.Sprintf("slow%d.unkai.test", i)
		host, _, _ := strings.Cut(stableAddr(), ":")
		dnsRecords.Store(name, host)
		names = append(names, name)
		all = append(all, startWith(t, func(c *node.Config) {
			c.Peer, c.AdvertisePeer = host+":11011", name+":11011"
			if i > 0 {
				c.Join = []string{names[0] + ":11011"}
			}
		}))
	}
	awaitSettled(t, 3, all...)
	for _, name := range names {
		slowNames.Store(name, true)
	}
	pollUntil(t, "the status warns of the lookups", func() bool {
		var s api.Status
		if err := json.Unmarshal([]byte(fetchBody(t, all[0], "/v1/status?confirm&probe")), &s); err != nil {
			t.Fatal(err)
		}
		if !s.Healthy || !s.FaultTolerance.RestartSafe {
			t.Fatalf("the findings are %+v, and the objection to a restart is %q", s.Findings, s.FaultTolerance.RestartUnconfirmed)
		}
		time.Sleep(time.Second / 4)
		return slices.ContainsFunc(s.Findings, func(f api.Finding) bool { return f.Code == "dns_slow" })
	})
}

// A node keeps its ports after their name is gone, but could not bind them again.
func TestRestartIsUnsafeWithoutListenName(t *testing.T) {
	testenv.SkipIfShort(t)
	if runtime.GOOS != "linux" {
		testenv.SkipOrFailInCI(t, "requires more than one loopback address")
	}
	t.Parallel()
	const name = "gone.unkai.test"
	host, _, _ := strings.Cut(stableAddr(), ":")
	dnsRecords.Store(name, host)
	first := startWith(t, func(c *node.Config) { c.Listen = name + ":0" })
	awaitSettled(t, 1, first)
	dnsRecords.Delete(name)
	var s api.Status
	body := fetchBody(t, first, "/v1/status?confirm&node="+first.PeerAddr())
	if err := json.Unmarshal([]byte(body), &s); err != nil {
		t.Fatal(err)
	}
	if got := s.FaultTolerance.RestartUnconfirmed; !strings.Contains(got, "--listen "+name) {
		t.Errorf("the objection to the restart is %q", got)
	}
}
