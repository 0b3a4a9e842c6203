package command

import "testing"

func TestSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "1": 1, "1000": 1000, "17b": 17,
		"512k": 512 << 10, "512K": 512 << 10, "512kb": 512 << 10, "512KiB": 512 << 10,
		"64MiB": 64 << 20, "64 MiB": 64 << 20, "64MB": 64 << 20, "1g": 1 << 30, "1GiB": 1 << 30, "2T": 2 << 40,
		"1.5GB": 3 << 29, "0.5 MiB": 512 << 10, "2.0g": 2 << 30, "1.1k": 1126, "010k": 10 << 10,
		"9223372036854775807": 1<<63 - 1,
	} {
		var s ByteSize
		if err := s.Set(text); err != nil || int64(s) != want {
			t.Errorf("%q: %d %v, want %d", text, s, err, want)
			continue
		}
		var again ByteSize
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("%q is written as %q, which is %d %v", text, s.String(), again, err)
		}
	}
	for _, text := range []string{
		"", "k", "MiB", "-1", "+1", "1x", "1kk", "1bk", "1mi", "1 2", "0x10", "1_000", "９",
		"1.5", "1.5b", "1.g", "1.5.1g", "1,5g", "1e3k", "1/2g", "0.0001k",
		"9223372036854775808", "8388608T", "18446744073709551616k",
	} {
		s := ByteSize(5)
		if err := s.Set(text); err == nil {
			t.Errorf("%q is %d", text, s)
		} else if s != 5 {
			t.Errorf("%q is rejected but changes the flag to %d", text, s)
		}
	}
	for n, want := range map[int64]string{0: "0", 1: "1", 1023: "1023", 1024: "1KiB", 1 << 20: "1MiB", 3 << 29: "1536MiB", 1<<20 + 1: "1048577"} {
		if got := (*ByteSize)(&n).String(); got != want {
			t.Errorf("%d is written as %q, want %q", n, got, want)
		}
	}
}

func FuzzSize(f *testing.F) {
	for _, text := range []string{"1", "64MiB", "512 k", "1.5g", "9223372036854775807", "8388608T", "b"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var s, again ByteSize
		if s.Set(text) != nil {
			return
		}
		if s < 0 {
			t.Fatalf("%q is %d", text, s)
		}
		if err := again.Set(s.String()); err != nil || again != s {
			t.Fatalf("%q is %d, written as %q, which is %d %v", text, s, s.String(), again, err)
		}
	})
}

// ttlExamples maps the text of a TTL to seconds, or to -1 if it is invalid.
var ttlExamples = map[string]TTLFlag{
	"0": 0, "90": 90, "1ms": 1, "1h30m": 5400, "30d": 30 * 86400, "1.5d": 129600, "1d12h": 129600,
	"": -1, "d": -1, "-1s": -1, "1d-1h": -1, "1d1": -1, "1h1d": -1, "1.5": -1, "1w": -1,
	"99999d": -1, "99999999999999999999": -1,
}

func TestTTLFlag(t *testing.T) {
	for text, want := range ttlExamples {
		got := TTLFlag(-1)
		if err := got.Set(text); got != want || (err != nil) != (want < 0) {
			t.Errorf("%q: %d, %v; want %d", text, got, err, want)
		}
	}
}

func FuzzTTLFlag(f *testing.F) {
	for text := range ttlExamples {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var ttl, again TTLFlag
		if ttl.Set(text) == nil && (ttl < 0 || again.Set(ttl.String()) != nil || again != ttl) {
			t.Errorf("%q: %d, then %d", text, ttl, again)
		}
	})
}
