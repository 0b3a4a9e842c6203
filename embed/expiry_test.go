package embed

import (
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"unkai/client"
)

func testTouchDuringUpdate(t *testing.T, tg target) {
	const day = 24 * time.Hour
	for i, test := range []struct{ initial, touch, extension time.Duration }{
		{time.Hour, day, 0},
		{time.Hour, 0, 0},
		{day, time.Hour, 0},
		{0, day, 0},
		{time.Hour, day, time.Minute},
	} {
		for _, prefix := range []string{"", eventualPrefix} {
			key := fmt.Sprint(prefix, tg.prefix, i)
			must(t, tg.Set(t.Context(), client.Item{Key: key, TTL: test.initial}))
			touch := sync.OnceValue(func() time.Time {
				must(t, tg.Touch(t.Context(), key, test.touch))
				return tg.wantValue(t, key, "").Expires
			})
			reported, err := tg.Update(t.Context(), key, func(current []client.Item) (client.Item, error) {
				touch()
				current[0].Expires = current[0].Expires.Add(test.extension)
				return appendByte(current)
			})
			must(t, err)
			want := touch().Add(test.extension)
			if got := tg.wantValue(t, key, "x").Expires; !got.Equal(want) || !reported.Expires.Equal(want) {
				t.Errorf("%s expires at %v and Update reported %v, want %v", key, got, reported.Expires, want)
			}
		}
	}
}

func testTouchBeforeSwap(t *testing.T, tg target) {
	for _, key := range []string{tg.prefix, eventualPrefix + tg.prefix} {
		must(t, tg.Set(t.Context(), client.Item{Key: key, TTL: time.Minute}))
		item := tg.wantValue(t, key, "")
		must(t, tg.Touch(t.Context(), key, time.Hour))
		want := tg.wantValue(t, key, "").Expires
		item.Value = []byte("x")
		must(t, tg.CompareAndSwap(t.Context(), item))
		if got := tg.wantValue(t, key, "x").Expires; !got.Equal(want) {
			t.Errorf("%s expires at %v, want %v", key, got, want)
		}
	}
}

func testMaxTTL(t *testing.T, tg target) {
	key := cappedPrefix + tg.prefix
	for _, item := range []client.Item{{}, {}, {TTL: 9 * time.Hour}, {Expires: time.Unix(1<<62, 0)}} {
		reported, err := tg.Update(t.Context(), key, func([]client.Item) (client.Item, error) { return item, nil })
		must(t, err)
		if got := tg.wantValue(t, key, "").Expires; got.IsZero() || !got.Equal(reported.Expires) {
			t.Errorf("the key expires at %v, but Update reported %v", got, reported.Expires)
		}
	}
}

func testExtremeTimes(t *testing.T, tg target) {
	for _, key := range []string{tg.prefix, eventualPrefix + tg.prefix} {
		for _, seconds := range []int64{math.MaxUint32, 1 << 40, math.MaxInt64 / 1000, 1 << 54, 1 << 62, math.MaxInt64} {
			must(t, tg.Set(t.Context(), client.Item{Key: key, Expires: time.Unix(seconds, 999e6)}))
			must(t, errorOf(tg.Update(t.Context(), key, appendByte)))
			if got := tg.wantValue(t, key, "x").Expires.Unix(); got != min(seconds, math.MaxInt64/1000) {
				t.Errorf("the expiration time %d became %d", seconds, got)
			}
			must(t, tg.Set(t.Context(), client.Item{Key: key, Expires: time.Unix(-seconds, 0)}))
			wantError(t, errorOf(tg.Get(t.Context(), key)), client.ErrNotFound)
		}
		must(t, tg.Set(t.Context(), client.Item{Key: key, TTL: math.MaxInt64}))
		tg.wantValue(t, key, "")
	}
}
