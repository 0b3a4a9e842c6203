package network

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/test/testenv"
)

const numZones = 3

// zoneDistances holds the round trips between zones.
type zoneDistances [numZones][numZones]time.Duration

func newZoneDistances(ab, ac, bc time.Duration) zoneDistances {
	return zoneDistances{{0, ab, ac}, {ab, 0, bc}, {ac, bc, 0}}
}

// nearest returns the round trip from a zone to the nearest other zone.
func (d zoneDistances) nearest(zone int) time.Duration {
	return min(d[zone][(zone+1)%numZones], d[zone][(zone+2)%numZones])
}

// wan is a network whose hosts are distant zones. The test process delays the IP packets between
// them, which needs TUN devices but not netem. Clients reach every zone without a delay.
type wan struct {
	*netns.Network
	devices [numZones]*os.File
	cut     [numZones]atomic.Bool // Silently drops the packets to and from a zone
	bytes   atomic.Int64          // In IP packets between zones
}

type delayedPacket struct {
	data []byte
	due  time.Time
}

// wanQueueLen is the number of packets that a link holds. A full link drops packets.
const wanQueueLen = 1 << 14

func newWAN(t testing.TB, distances zoneDistances) *wan {
	t.Helper()
	w := &wan{Network: netns.New(t, numZones)}
	var relays sync.WaitGroup
	t.Cleanup(relays.Wait) // Runs after the devices are closed
	for zone := range numZones {
		w.devices[zone] = w.openDevice(t, zone)
	}
	for from := range numZones {
		queues := map[[4]byte]chan delayedPacket{}
		delays := map[[4]byte]time.Duration{}
		for to := range numZones {
			if to != from {
				ip, queue := [4]byte(net.ParseIP(w.HostIP(to)).To4()), make(chan delayedPacket, wanQueueLen)
				queues[ip], delays[ip] = queue, distances[from][to]/2
				relays.Go(func() { w.deliverPackets(t, from, to, queue) })
			}
		}
		relays.Go(func() { w.readPackets(t, from, queues, delays) })
	}
	return w
}

// openDevice creates the TUN device that receives a zone's packets for the other zones.
func (w *wan) openDevice(t testing.TB, zone int) *os.File {
	t.Helper()
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		testenv.SkipOrFailInCI(t, "opening /dev/net/tun: %v", err)
	}
	name, host := fmt.Sprintf("unkai-wan%d-%d", w.Slot, zone), w.HostName(zone)
	req, err := unix.NewIfreq(name)
	if err == nil {
		req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}
	device := os.NewFile(uintptr(fd), name)
	t.Cleanup(func() {
		if err := device.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatalf("creating %s: %v", name, err)
	}
	harness.MustRunProgram(t, "ip", "link", "set", name, "netns", host)
	harness.MustRunProgram(t, "ip", "-n", host, "link", "set", name, "txqueuelen", fmt.Sprint(wanQueueLen), "up")
	for to := range numZones {
		if to != zone { // CUBIC is the usual default, and unlike BBR it restarts slowly after a pause
			harness.MustRunProgram(t, "ip", "-n", host, "route", "add", w.HostIP(to), "dev", name, "src", w.HostIP(zone), "congctl", "cubic")
		}
	}
	return device
}

// readPackets queues the packets that a zone sends, by destination address.
func (w *wan) readPackets(t testing.TB, from int, queues map[[4]byte]chan delayedPacket, delays map[[4]byte]time.Duration) {
	defer func() {
		for _, queue := range queues {
			close(queue)
		}
	}()
	const ipv4HeaderLen = 20
	buf := make([]byte, 1<<16)
	for {
		n, err := w.devices[from].Read(buf)
		if err != nil {
			if !errors.Is(err, os.ErrClosed) {
				t.Errorf("reading a packet: %v", err)
			}
			return
		}
		if n < ipv4HeaderLen || buf[0]>>4 != 4 {
			continue
		}
		to := [4]byte(buf[16:ipv4HeaderLen])
		select {
		case queues[to] <- delayedPacket{bytes.Clone(buf[:n]), time.Now().Add(delays[to])}:
		default:
		}
	}
}

func (w *wan) deliverPackets(t testing.TB, from, to int, queue <-chan delayedPacket) {
	for p := range queue {
		sleepUntil(p.due)
		if w.cut[from].Load() || w.cut[to].Load() {
			continue
		}
		w.bytes.Add(int64(len(p.data)))
		if _, err := w.devices[to].Write(p.data); err != nil && !errors.Is(err, os.ErrClosed) {
			t.Errorf("writing a packet: %v", err)
		}
	}
}

// sleepUntil is more precise than time.Sleep, which can be a millisecond late.
func sleepUntil(at time.Time) {
	for d := time.Until(at); d > 0; d = time.Until(at) {
		timeout := unix.NsecToTimespec(int64(d))
		_ = unix.Nanosleep(&timeout, nil) // The loop repeats an interrupted sleep
	}
}
