package disk

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

// space watches how much of the disk is free. It looks now and then, and after
// every few megabytes written; the answer is ready when a write asks.
type space struct {
	fs      vfs.FS
	dir     string
	reserve uint64
	used    func() (all, passing int64)
	warn    func(string, ...any)
	relieve func() // gives back the room of what was removed
	rewrite func() // does so with what compactions leave alone
	ballast *ballast

	full    atomic.Bool  // growth is refused
	tight   atomic.Bool  // every value is refused
	out     atomic.Bool  // everything is refused
	short   atomic.Int64 // of that, in percent
	free    atomic.Int64 // bytes, including the ballast
	spare   atomic.Int64 // bytes by which reserved writes may still grow the store
	garbage atomic.Int64 // estimated bytes replaced or deleted since the last rewrite began
	usage   atomic.Int64
	limit   atomic.Int64
	written atomic.Int64
	removed atomic.Bool // something was, since relief was last sought
	ask     chan struct{}
	since   time.Time // when there was room for anything
}

const (
	spacePeriod = 250 * time.Millisecond
	spaceBytes  = 16 << 20
	minReserve  = 256 << 20

	pause      = 50 * time.Millisecond // of a group of writes, with hardly any room
	mostPauses = 20                    // with none
)

// admit says whether a value may be written; grows: it needs more room than
// what it replaces.
func (p *space) admit(grows bool) error {
	if p.full.Load() && (grows || p.tight.Load()) {
		return fmt.Errorf("%w: less than %d bytes of disk are free", store.ErrFull, p.reserve)
	}
	return nil
}

// admitReserved admits a write that may use the reserve. Growth stops where deletes would have to
// be slowed down.
func (p *space) admitReserved(growth int64) error {
	if !p.full.Load() {
		return nil
	}
	if growth > 0 && p.spare.Add(-growth) < 0 {
		p.spare.Add(growth)
		return p.admit(true)
	}
	p.removed.Store(true) // a flush frees the WAL that this write uses
	return nil
}

// missing is how many more bytes must be free before all writes resume.
func (p *space) missing() int64 { return int64(p.reserve+p.reserve/4) - p.free.Load() }

// pace has who writes wait when room gets short, so that compactions, which make some, keep up
// with many deletes.
func (p *space) pace(done <-chan struct{}) {
	for range mostPauses {
		short := p.short.Load()
		if short == 0 {
			return
		}
		t := time.NewTimer(time.Duration(short) * pause / 100)
		select {
		case <-t.C:
		case <-done:
		}
		t.Stop()
		if short < 100 {
			return
		}
	}
}

// waiting is how much may wait for the disk. When others fill that meanwhile, the ballast has
// to do for what was admitted: on a small disk it is less, and least when room is short.
func (p *space) waiting() int64 {
	switch most := p.ballast.want; {
	case most == 0:
		return maxWaiting
	case p.short.Load() > 0:
		return most / 8
	default:
		return min(maxWaiting, most/2)
	}
}

// admitAny says whether anything may be written.
func (p *space) admitAny() error {
	if p.out.Load() {
		return fmt.Errorf("%w: the space reserved for deletes is used up", store.ErrFull)
	}
	return nil
}

// wrote counts bytes on their way to the disk.
func (p *space) wrote(n int64) {
	if p.written.Add(n) > min(spaceBytes, max(1<<20, int64(p.reserve/16))) {
		p.written.Store(0)
		p.look()
	}
}

// look asks for a look soon.
func (p *space) look() {
	select {
	case p.ask <- struct{}{}:
	default:
	}
}

// run looks until done is closed.
func (p *space) run(done <-chan struct{}) {
	t := time.NewTicker(spacePeriod)
	defer t.Stop()
	for {
		select {
		case <-done:
			return
		case <-t.C:
		case <-p.ask:
		}
		p.sample()
		if p.full.Load() && p.removed.Swap(false) {
			p.relieve()
		}
		if p.full.Load() {
			p.rewrite()
		}
	}
}

// sample looks at the disk. A quarter more than the reserve must be free before
// growth is allowed again, so that it does not come and go.
func (p *space) sample() {
	used, passing := p.used()
	p.usage.Store(used)
	d, err := p.fs.GetDiskUsage(p.dir)
	if err != nil {
		if !errors.Is(err, vfs.ErrUnsupported) {
			p.warn("failed to read disk usage", "err", err, "hint", "check that the data directory is still mounted and readable")
		}
		return
	}
	free := d.AvailBytes + p.ballast.bytes()
	p.free.Store(int64(free))
	p.limit.Store(max(0, used+int64(free)-int64(p.reserve)))
	was := p.full.Load()
	switch {
	case free < p.reserve:
		p.full.Store(true)
	case free >= p.reserve+p.reserve/4:
		p.full.Store(false)
	}
	p.tight.Store(free <= p.reserve/2)
	least, lasting := int64(p.ballast.least()), int64(free)+passing
	if lasting >= least {
		p.since = time.Now()
	}
	p.out.Store(lasting < least/2 || time.Since(p.since) > mostPauses*pause)
	p.spare.Store(lasting - 3*least)
	p.short.Store(min(100, 50*max(0, 3*least-lasting)/max(1, least)))
	switch now := p.full.Load(); {
	case now && !was:
		p.warn("the disk is full; rejecting writes that need more space", "free", free, "reserve", p.reserve,
			"hint", "delete keys or free some disk space")
	case was && !now:
		p.warn("the disk has space again; accepting all writes", "free", free, "reserve", p.reserve)
	}
	if err := p.ballast.take(d.AvailBytes); err != nil && !isFull(err) {
		p.warn("failed to reserve disk space for deletes", "err", err, "hint", diskHint)
	}
}

// defaultReserve is a hundredth of the disk, and at least what flushes and
// compactions need.
func defaultReserve(fs vfs.FS, dir string) uint64 {
	d, err := fs.GetDiskUsage(dir)
	if err != nil {
		return minReserve
	}
	return max(min(minReserve, d.TotalBytes/4), d.TotalBytes/100)
}
