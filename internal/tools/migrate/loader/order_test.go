package loader

import (
	"fmt"
	"math"
	"testing"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/tools/migrate/records"
)

func TestLastRecordOfAKeyWinsDespiteRetries(t *testing.T) {
	s := &fakeCluster{items: map[string]string{}, override: func(n int, _ string) (string, bool) {
		if n%7 == 0 {
			return "SERVER_ERROR not applied: busy", false
		}
		return "", false
	}}
	endpoint, _ := s.startServer(t)
	const keys = 200
	var all []*records.Record
	for i := range keys {
		all = append(all, newRecord(fmt.Sprint("k", i), "first"))
	}
	for i := range keys {
		all = append(all, newRecord(fmt.Sprint("k", i), "last"))
	}
	for i := range 10 {
		all = append(all, newRecord(fmt.Sprint("adjacent", i), "first"), newRecord(fmt.Sprint("adjacent", i), "last"))
	}
	if _, err := loadRecords(t, Config{Endpoints: []string{endpoint}, Overwrite: true}, all...); err != nil {
		t.Fatal(err)
	}
	for key, value := range s.items {
		if value != "|last" {
			t.Errorf("%s = %q", key, value)
		}
	}
	if len(s.items) != keys+10 {
		t.Errorf("%d keys were stored", len(s.items))
	}
}

func TestServerClockDecidesExpiry(t *testing.T) {
	for skew, stored := range map[time.Duration]int64{-time.Hour: 2, 0: 1, time.Hour: 0} {
		s := &fakeCluster{items: map[string]string{}, skew: skew}
		endpoint, _ := s.startServer(t)
		past, future := newRecord("past", "v"), newRecord("future", "v")
		past.Expiry, future.Expiry = time.Now().Add(-30*time.Minute).UnixMilli(), time.Now().Add(30*time.Minute).UnixMilli()
		l, err := loadRecords(t, Config{Endpoints: []string{endpoint}}, past, future)
		if c := l.Counts(); err != nil || c.Stored != stored || c.Expired != 2-stored {
			t.Errorf("server clock off by %v: %+v, %v", skew, c, err)
		}
	}
}

func TestMemcachedKeysKeepTheirTTLOnAnotherClock(t *testing.T) {
	m, err := OpenMemcached(t.Context(), netclient.Config{}, startOldMemcached(t, map[string]string{"a": "v", "b": "v"}, []string{"a", "b"}))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	m.UseClock(ServerClock{time.Now().Add(time.Hour), time.Now()})
	if rec, err := m.Read(); err != nil || rec.Expiry != 0 {
		t.Fatalf("key without a TTL: %+v, %v", rec, err)
	}
	rec, err := m.Read()
	if err != nil || time.UnixMilli(rec.Expiry).Sub(time.Unix(1893456000, 0)).Round(time.Hour) != time.Hour {
		t.Errorf("key with a TTL: %+v, %v", rec, err)
	}
}

func TestToWritableExpiry(t *testing.T) {
	for expiry, want := range map[int64]int64{
		0: 0, -5: 1, 1893456000001: 1893456000001, 4200000000000: 4200000000000, math.MaxInt64: math.MaxInt64,
	} {
		if got := toWritableExpiry(expiry); got != want {
			t.Errorf("toWritableExpiry(%d) = %d, want %d", expiry, got, want)
		}
	}
}
