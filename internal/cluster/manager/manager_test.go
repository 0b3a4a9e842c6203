package manager_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/managertest"
)

// memFile is an in-memory File with fault injection.
type memFile struct {
	mu   sync.Mutex
	b    []byte
	fail error
}

func (m *memFile) failWith(err error) {
	m.mu.Lock()
	m.fail = err
	m.mu.Unlock()
}

func (m *memFile) Load() ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.b == nil {
		return nil, fs.ErrNotExist
	}
	return m.b, nil
}

func (m *memFile) Save(b []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail == nil {
		m.b = b
	}
	return m.fail
}

func now() int64 { return time.Now().UnixMilli() }

func initialTopology() (topology.Topology, error) {
	return topology.New(1, 16, 3, 2, 2, topology.Node{ID: 10, Weight: 1}), nil
}

func testConfig(f *memFile) manager.Config {
	return manager.Config{
		Self: 10, TopologyFile: f, PaxosFile: &memFile{}, Now: now, Log: slog.New(slog.DiscardHandler),
		OnTopologyChange: func() {}, Timeout: time.Second,
	}
}

func openManager(t *testing.T, f *memFile, changed func()) *manager.Manager {
	t.Helper()
	cfg := testConfig(f)
	cfg.OnTopologyChange = changed
	m, err := managertest.Open(cfg, initialTopology)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestFlushPersistsAndNotifies(t *testing.T) {
	f, changes := &memFile{}, 0
	m := openManager(t, f, func() { changes++ })
	if err := m.Flush(topology.FlushScope{}, 0); err != nil {
		t.Fatal(err)
	}
	if top := m.Topology(); top.Epoch != 2 || !top.IsFlushed(nil, 1) || changes != 1 {
		t.Errorf("%+v after %d changes", top, changes)
	}
	if top := openManager(t, f, func() {}).Topology(); top.Epoch != 2 || !top.IsFlushed(nil, 1) {
		t.Errorf("after a restart: %+v", top)
	}
}

func TestScheduledFlushRunsOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openManager(t, &memFile{}, func() {})
		defer func() { _ = m.Close() }()
		if err := m.Flush(topology.FlushScope{}, now()+10_000); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Second)
		if m.Topology().FlushEpoch != 0 {
			t.Error("flushed too early")
		}
		time.Sleep(2 * time.Second)
		if top := m.Topology(); !top.IsFlushed(nil, top.FlushEpoch-1) || top.FlushAt != 0 {
			t.Errorf("not flushed: %+v", top)
		}
	})
}

func TestScheduledFlushSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &memFile{}
		m := openManager(t, f, func() {})
		if err := m.Flush(topology.FlushScope{}, now()+10_000); err != nil {
			t.Fatal(err)
		}
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if m.Topology().FlushEpoch != 0 {
			t.Error("a closed manager flushed")
		}
		m = openManager(t, f, func() {})
		defer func() { _ = m.Close() }()
		synctest.Wait()
		if m.Topology().FlushEpoch == 0 {
			t.Error("the scheduled flush was lost")
		}
	})
}

func TestLaterFlushReplacesScheduledFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openManager(t, &memFile{}, func() {})
		defer func() { _ = m.Close() }()
		for _, at := range []int64{10_000, 60_000} {
			if err := m.Flush(topology.FlushScope{}, now()+at); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(30 * time.Second)
		if m.Topology().FlushEpoch != 0 {
			t.Error("the replaced flush ran")
		}
		time.Sleep(31 * time.Second)
		if m.Topology().FlushEpoch == 0 {
			t.Error("the later flush did not run")
		}
	})
}

func TestFailedSaveKeepsTopology(t *testing.T) {
	f := &memFile{}
	m := openManager(t, f, func() {})
	full := errors.New("no space")
	f.failWith(full)
	if err := m.Flush(topology.FlushScope{}, 0); !errors.Is(err, full) {
		t.Errorf("flush: %v", err)
	}
	if top := m.Topology(); top.Epoch != 1 {
		t.Errorf("epoch %d", top.Epoch)
	}
}

func TestScheduledFlushIsRetriedAfterFailedSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &memFile{}
		m := openManager(t, f, func() {})
		defer func() { _ = m.Close() }()
		if err := m.Flush(topology.FlushScope{}, now()+1000); err != nil {
			t.Fatal(err)
		}
		f.failWith(errors.New("no space"))
		time.Sleep(5 * time.Second)
		if m.Topology().FlushEpoch != 0 {
			t.Error("flushed although the save failed")
		}
		f.failWith(nil)
		time.Sleep(2 * time.Second)
		if m.Topology().FlushEpoch == 0 {
			t.Error("the flush was not retried")
		}
	})
}

func TestCorruptFileIsRejected(t *testing.T) {
	good := &memFile{}
	openManager(t, good, func() {})
	text := legacyJSON(t, good.b)
	for i := range good.b {
		bad := bytes.Clone(good.b)
		bad[i] ^= 1
		if _, err := managertest.Open(testConfig(&memFile{b: bad}), initialTopology); err == nil {
			t.Errorf("opened a file with byte %d flipped", i)
		}
	}
	for _, b := range []string{"", "{", strings.Replace(text, `"epoch":1`, `"epoch":0`, 1), strings.Replace(text, `"buckets":16`, `"buckets":17`, 1)} {
		if _, err := managertest.Open(testConfig(&memFile{b: []byte(b)}), initialTopology); err == nil {
			t.Errorf("opened %q", b)
		}
	}
}

// legacyJSON converts an encoded topology to the JSON format of earlier releases.
func legacyJSON(t *testing.T, b []byte) string {
	t.Helper()
	top, err := topology.Decode(b)
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(top)
	if err != nil {
		t.Fatal(err)
	}
	return string(text) + "\n"
}

// A topology file in the legacy format is read, and the next change rewrites it.
func TestLegacyFileIsRead(t *testing.T) {
	f := &memFile{}
	m := openManager(t, f, func() {})
	if err := m.Flush(topology.FlushScope{}, 0); err != nil {
		t.Fatal(err)
	}
	f.b = []byte(legacyJSON(t, f.b))
	m = openManager(t, f, func() {})
	if top := m.Topology(); top.Epoch != 2 || top.FlushEpoch != 2 {
		t.Errorf("%+v", top)
	}
	if err := m.Flush(topology.FlushScope{}, 0); err != nil {
		t.Fatal(err)
	}
	if f.b[0] == '{' {
		t.Error("the file still has the legacy format")
	}
	if top := openManager(t, f, func() {}).Topology(); top.Epoch != 3 {
		t.Errorf("%+v", top)
	}
}

// A flush time that overflows a time.Duration must not make the timer fire continuously.
func TestDistantFlushDoesNotSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clockReads atomic.Int64
		cfg := testConfig(&memFile{})
		cfg.Now = func() int64 { clockReads.Add(1); return now() }
		m, err := managertest.Open(cfg, initialTopology)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = m.Close() }()
		if err := m.Flush(topology.FlushScope{}, math.MaxInt64); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Hour)
		if n := clockReads.Load(); n > 100 || m.Topology().FlushEpoch != 0 {
			t.Errorf("%d clock reads; flushed in epoch %d", n, m.Topology().FlushEpoch)
		}
	})
}

// New writes must use the epoch of a topology that may survive a restart.
func TestUncertainSaveIsAdopted(t *testing.T) {
	f := &memFile{}
	m := openManager(t, f, func() {})
	f.failWith(fmt.Errorf("%w: disk", datadir.ErrSaveInDoubt))
	if err := m.Flush(topology.FlushScope{}, 0); err == nil {
		t.Error("no error")
	}
	if e := m.Topology().Epoch; e != 2 {
		t.Errorf("epoch %d", e)
	}
}
