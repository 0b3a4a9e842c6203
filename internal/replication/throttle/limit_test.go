package throttle

import (
	"cmp"
	"math/rand/v2"
	"testing"
	"time"

	"unkai/internal/activity"
)

// worst is by how much the p99 may grow.
const worst = 2

// world is clients and a copy that get in each other's way, in virtual time.
type world struct {
	limit   limit
	sample  sample  // that is being taken
	moved   float64 // bytes in it
	rand    *rand.Rand
	clients int           // batches a second
	reads   int           // and those that take no time
	alone   time.Duration // what a batch takes at most, without the copy
	// room is how many bytes a second are copied until clients wait twice as long.
	room float64
	most float64 // bytes a second that can be copied
	// noisy is that now and then some wait long for other reasons, 0.6 in a hundred.
	noisy bool
	lists bool // are what is copied, and no buckets
	// link is how many bytes a second reach the receiver, if that is what holds them, and queued
	// are those that wait for it: clients' as well as copied ones.
	link, queued float64
	at           time.Duration
	// What came of it.
	copied    float64
	slow, all int // batches: too slow; while something was copied
}

// latency is what one batch takes while so much is copied: up to alone, and the more
// the more is copied.
func (w *world) latency(speed float64) time.Duration {
	d := w.alone/2 + time.Duration(w.rand.Int64N(int64(w.alone/2)))
	return d + time.Duration(float64(d)*speed/w.room) + w.delay()
}

// delay is how long it takes until what is sent now has reached the receiver.
func (w *world) delay() time.Duration {
	if w.link == 0 {
		return 0
	}
	return time.Duration(w.queued / w.link * float64(time.Second))
}

// run lets time pass, while something is to be copied or not.
func (w *world) run(d time.Duration, copying bool) {
	const look = 50 * time.Millisecond
	for until := w.at + d; w.at < until; w.at += look {
		s, speed := &w.sample, 0.0
		if copying {
			speed = min(cmp.Or(w.limit.rate, w.most), w.most)
		}
		if w.link > 0 { // each bucket has one message on its way
			const most = 16 * 256 << 10
			passes := w.link * look.Seconds()
			speed = min(speed, (most-w.queued+passes)/look.Seconds())
			w.queued = max(0, w.queued+speed*look.Seconds()-passes)
			s.slow = s.slow || w.delay() > patience
		}
		w.moved += speed * look.Seconds()
		w.copied += speed * look.Seconds()
		n := w.clients * int(look/time.Millisecond) / 1000
		noise := w.noisy && w.rand.IntN(5) == 0
		for i := range n {
			took := w.latency(speed)
			if noise && i < n*3/100 {
				took *= 5
			}
			s.batches[activity.Writes][activity.LatencySlot(took)]++
			if copying {
				w.all++
				if took > worst*w.alone {
					w.slow++
				}
			}
		}
		s.batches[activity.Reads][0] += uint32(w.reads * int(look/time.Millisecond) / 1000)
		if s.lasted += look; s.lasted >= maxInterval || copying && s.count() >= enough {
			s.copying, s.speed = copying, w.moved/s.lasted.Seconds()
			s.job = copying && !w.lists
			w.limit.update(s)
			w.sample, w.moved = sample{}, 0
		}
	}
}

func newWorld(t *testing.T) *world {
	t.Helper()
	return &world{rand: rand.New(rand.NewPCG(1, 2)), clients: 2000, alone: 4 * time.Millisecond, room: 40 << 20, most: 400 << 20}
}

// With clients the copy takes most of the room that there is, and they hardly notice.
func TestTheCopyTakesTheRoomThereIs(t *testing.T) {
	for _, room := range []float64{4 << 20, 40 << 20, 200 << 20} {
		w := newWorld(t)
		w.room = room
		w.run(5*time.Second, false)
		w.run(10*time.Second, true)
		w.copied, w.slow, w.all = 0, 0, 0
		w.run(30*time.Second, true)
		if part := float64(w.slow) / float64(w.all); part > 0.01 {
			t.Errorf("room for %v: %.2f %% of all wait more than twice as long", room, 100*part)
		}
		if used := w.copied / 30 / room; used < 0.4 {
			t.Errorf("room for %v: %.2f of it is used", room, used)
		}
	}
}

// It does not begin as fast as it can.
func TestTheCopyBeginsSlowly(t *testing.T) {
	w := newWorld(t)
	w.run(5*time.Second, false)
	w.run(10*time.Second, true)
	if part := float64(w.slow) / float64(w.all); part > 0.01 {
		t.Errorf("%.2f %% of all wait more than twice as long", 100*part)
	}
}

// What clients wait for other reasons does not hold the copy, as long as it is within
// what they may wait in all.
func TestNoiseIsForgiven(t *testing.T) {
	w := newWorld(t)
	w.noisy = true
	w.run(5*time.Second, false)
	w.run(10*time.Second, true)
	w.copied, w.slow, w.all = 0, 0, 0
	w.run(30*time.Second, true)
	if used := w.copied / 30 / w.room; used < 0.25 {
		t.Errorf("only %.2f of the room is used", used)
	}
	if part := float64(w.slow) / float64(w.all); part > 0.01 {
		t.Errorf("%.2f %% of all wait more than twice as long", 100*part)
	}
}

// Without clients, or with next to none, there is no limit.
func TestNobodyWaitsForNobody(t *testing.T) {
	for _, clients := range []int{0, 19} {
		w := newWorld(t)
		w.clients = clients
		w.run(5*time.Second, false)
		w.run(10*time.Second, true)
		if w.copied < 10*w.most*0.999 {
			t.Errorf("%d clients: %v bytes of %v", clients, w.copied, 10*w.most)
		}
	}
}

// The rate does not rise where something else holds the copy: it would not count
// when it has to fall.
func TestTheRateIsNotBeyondWhatIsUsed(t *testing.T) {
	w := newWorld(t)
	w.most = 10 << 20
	w.room = 100 << 20
	w.run(5*time.Second, false)
	w.run(20*time.Second, true)
	if r := w.limit.rate; r < 10<<20 || r > 32<<20 {
		t.Errorf("10 MiB a second are copied, and %.0f may be", r)
	}
}

// When the clients have gone it is as fast as it can be, and when they come it slows.
func TestClientsComeAndGo(t *testing.T) {
	w := newWorld(t)
	w.run(5*time.Second, false)
	w.run(10*time.Second, true)
	w.clients = 0
	w.run(3*time.Second, true)
	if r := w.limit.rate; r != 0 {
		t.Errorf("without clients the limit is %.0f", r)
	}
	w.clients = 2000
	w.run(10*time.Second, true)
	w.slow, w.all = 0, 0
	w.run(10*time.Second, true)
	if r := w.limit.rate; r == 0 || w.slow > w.all/100 {
		t.Errorf("with clients again: limit %.0f, %d of %d are slow", r, w.slow, w.all)
	}
}

// However long the clients wait, some is copied.
func TestTheCopyNeverStops(t *testing.T) {
	w := newWorld(t)
	w.room = 1 << 10
	w.run(5*time.Second, false)
	w.run(20*time.Second, true)
	if w.limit.rate != minRate {
		t.Errorf("the rate is %.0f", w.limit.rate)
	}
	if w.copied < 20*minRate*0.999 {
		t.Errorf("%v bytes in 20 s", w.copied)
	}
}

// A disk or a network that takes less than what is copied in any case is not flooded: clients
// would stand behind that.
func TestANarrowLink(t *testing.T) {
	for _, link := range []float64{1 << 19, 3 << 20} {
		w := newWorld(t)
		w.link, w.room = link, link
		w.run(5*time.Second, false)
		w.run(20*time.Second, true)
		w.copied, w.slow, w.all = 0, 0, 0
		w.run(time.Minute, true)
		if part := float64(w.slow) / float64(w.all); part > 0.01 {
			t.Errorf("%v bytes a second: %.2f %% of all wait more than twice as long", link, 100*part)
		}
		if used := w.copied / 60 / link; used < 0.3 {
			t.Errorf("only %.2f of %v bytes a second are used", used, link)
		}
	}
}

// The baseline follows the load whenever nothing is copied, as while a job is paused.
func TestTheBaselineFollowsTheLoad(t *testing.T) {
	w := newWorld(t)
	w.run(5*time.Second, false)
	w.run(10*time.Second, true)
	for _, alone := range []time.Duration{16 * time.Millisecond, 2 * time.Millisecond} {
		w.alone = alone
		w.run(30*time.Second, false)
		w.run(10*time.Second, true)
		w.copied, w.slow, w.all = 0, 0, 0
		w.run(30*time.Second, true)
		if used := w.copied / 30 / w.room; used < 0.4 {
			t.Errorf("%v: only %.2f of the room is used", alone, used)
		}
		if part := float64(w.slow) / float64(w.all); part > 0.01 {
			t.Errorf("%v: %.2f %% of all wait more than twice as long", alone, 100*part)
		}
	}
}

// Lists may never pause. A load that has grown meanwhile does not hold them at the floor for ever.
func TestTheBaselineFollowsTheLoadAtTheFloor(t *testing.T) {
	w := newWorld(t)
	w.run(time.Minute, false)
	w.alone, w.lists = 4*w.alone, true
	w.run(4*time.Minute, true)
	w.copied, w.slow, w.all = 0, 0, 0
	w.run(time.Minute, true)
	if used := w.copied / 60 / w.room; used < 0.3 || w.slow > w.all/100 {
		t.Errorf("%.2f of the room is used, and %d of %d wait more than twice as long", used, w.slow, w.all)
	}
}

// The reads of gateways are measured only during a job.
func TestManyReadsHideNoWrites(t *testing.T) {
	w := newWorld(t)
	w.clients = 200
	w.run(5*time.Second, false)
	w.reads = 50_000
	w.run(time.Minute, true)
	if w.slow > w.all/100 {
		t.Errorf("%d of %d writes wait more than twice as long", w.slow, w.all)
	}
}

// A burst shortly before the copy is no licence to keep clients waiting as long.
func TestABurstIsNotTheBaseline(t *testing.T) {
	w := newWorld(t)
	w.run(10*time.Second, false)
	w.alone *= 10
	w.run(time.Second, false)
	w.alone /= 10
	w.run(30*time.Second, true)
	if w.slow > w.all/100 {
		t.Errorf("%d of %d wait more than twice as long", w.slow, w.all)
	}
}

// A node that starts during a job spares its clients, and does not stay at the floor.
func TestNothingIsKnown(t *testing.T) {
	w := newWorld(t)
	w.run(30*time.Second, true)
	w.slow, w.all = 0, 0
	w.run(30*time.Second, true)
	if part := float64(w.slow) / float64(w.all); part > 0.01 {
		t.Errorf("%.2f %% of all wait more than twice as long", 100*part)
	}
	if used := w.limit.rate / w.room; used < 0.3 {
		t.Errorf("only %.2f of the room is used", used)
	}
}

// A receiver's clients count as this node's do, as long as it is heard of them.
func TestReceiversClients(t *testing.T) {
	var l limit
	tell := func(ratio float64) {
		l.update(&sample{lasted: askEvery, copying: true, speed: l.rate, remote: ratio})
	}
	for range 20 {
		tell(1.1)
	}
	high := l.rate
	if high <= startRate {
		t.Errorf("its clients do not mind, and the rate is %.0f", high)
	}
	tell(1.5)
	if l.rate != high {
		t.Errorf("%.0f is %.0f now", high, l.rate)
	}
	for range 40 {
		tell(3)
	}
	if l.rate != minRate || l.ratio() != 3 {
		t.Errorf("rate %.0f, ratio %v", l.rate, l.ratio())
	}
	l.update(&sample{lasted: lately + 1, copying: true})
	if l.rate != 0 {
		t.Errorf("it has not been heard of for long, and the rate is %.0f", l.rate)
	}
}

// A receiver whose disk is slow is brought less, clients or not, and more when it
// is well again.
func TestSlowReceiver(t *testing.T) {
	var l limit
	for range 20 {
		l.update(&sample{lasted: minInterval, copying: true, speed: 80 << 20})
	}
	l.update(&sample{lasted: minInterval, copying: true, speed: 80 << 20, slow: true})
	if r := l.rate; r < 30<<20 || r > 50<<20 || !l.slow() {
		t.Errorf("after 80 MiB a second the rate is %.0f, %v", r, l.slow())
	}
	for range 400 {
		l.update(&sample{lasted: minInterval, copying: true, speed: l.rate, slow: true})
	}
	if l.rate != slowRate {
		t.Errorf("the rate is %.0f", l.rate)
	}
	l.update(&sample{lasted: lately, copying: true})
	if l.rate != 0 {
		t.Errorf("it is well again, and the rate is %.0f", l.rate)
	}
}

// Clients of whom none gets an answer are there.
func TestNobodyIsAnswered(t *testing.T) {
	w := newWorld(t)
	w.run(5*time.Second, false)
	w.run(5*time.Second, true)
	for i := range 60 {
		w.limit.update(&sample{lasted: time.Second, copying: true, speed: 20 << 20, waiting: true})
		if w.limit.rate == 0 {
			t.Fatalf("there is no limit after %d s", i)
		}
	}
}

// What clients wait while a job is stuck is not the copy's doing: when it goes on it is
// as fast as before.
func TestNothingIsCopied(t *testing.T) {
	w := newWorld(t)
	w.run(5*time.Second, false)
	w.run(20*time.Second, true)
	before := w.limit.rate
	for range 200 {
		s := sample{lasted: minInterval, copying: true}
		s.batches[activity.Writes][activity.LatencySlot(5*w.alone)] = 100
		w.limit.update(&s)
	}
	if r := w.limit.rate; r < before || w.limit.ratio() < worst {
		t.Errorf("%.0f is %.0f now, at a latency ratio of %v", before, r, w.limit.ratio())
	}
}
