package records

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"

	"unkai/internal/base/textfile"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

func readAll(t *testing.T, file string) (out []*Record, errs []string) {
	t.Helper()
	r := NewReader(strings.NewReader(file))
	for {
		rec, err := r.Read()
		var line *LineError
		switch {
		case errors.Is(err, io.EOF):
			return out, errs
		case errors.As(err, &line):
			errs = append(errs, err.Error())
		case err != nil:
			t.Fatal(err)
		default:
			out = append(out, rec)
		}
	}
}

func TestRoundTripInAllEncodings(t *testing.T) {
	expiry := int64(1893456000123)
	want := []*Record{
		{Key: []byte("cart:7"), Value: []byte("2 \"Äpfel\"\r\n\x00\u0085<&>")},
		{Key: []byte("a b\xff"), Value: []byte{0, 0xff}, Flags: 1<<32 - 1, Expiry: expiry},
		{Key: []byte("c"), Value: []byte{}, Siblings: []kv.Item{{Value: []byte("x"), Flags: 1},
			{Value: []byte("\xfe"), Expiry: expiry}}},
	}
	want = append(want, &Record{Key: []byte("d"),
		Value: append(terms.AppendExplicit(nil, []byte(`user="joe"`)), "v"...)})
	var b []byte
	for _, r := range want {
		b = AppendJSON(b, r)
	}
	// Other programs depend on these field names.
	const text = `{"key":"cart:7","value":"2 \"Äpfel\"\r\n\u0000\u0085<&>"}
{"key_base64":"YSBi/w==","value_base64":"AP8=","flags":4294967295,"expires":"2030-01-01T00:00:00.123Z"}
{"key":"c","value":"","siblings":[{"value":"x","flags":1},{"value_base64":"/g==","expires":"2030-01-01T00:00:00.123Z"}]}
{"key":"d","value":"v","terms":"user=\"joe\""}
`
	if string(b) != text {
		t.Errorf("%s", b)
	}
	for i, file := range textfile.AllEncodings(b) {
		if got, errs := readAll(t, string(file)); !reflect.DeepEqual(got, want) || errs != nil {
			t.Errorf("form %d: %v %q", i, got, errs)
		}
	}
}

func TestReadAcceptsLenientInput(t *testing.T) {
	const at = 1893456000000
	for text, want := range map[string]kv.Item{
		"\r\n\n" + `{"key":"k","value":"v"}` + "\r\n\r\n":               {Value: []byte("v")},
		`{"key":"k","value":"\uFFFD�\ud83d\ude00"}`:                     {Value: []byte("\ufffd\ufffd😀")},
		"\n\ufeff" + `{"key":"k","value":"v"}`:                          {Value: []byte("v")},
		"  { \"key\" : \"k\" ,\t\"value\":5 } ":                         {Value: []byte("5")},
		`{"key":"k","value":"v","flags":"32"}`:                          {Value: []byte("v"), Flags: 32},
		`{"key":"k","value":"v","flags":"","expires":0}`:                {Value: []byte("v")},
		`{"key":"k","value":"v","flags":null,"expires":""}`:             {Value: []byte("v")},
		`{"key":"k","value":"v","expires":1893456000}`:                  {Value: []byte("v"), Expiry: at},
		`{"key":"k","value":"v","expires":"1893456000.5"}`:              {Value: []byte("v"), Expiry: at + 500},
		`{"key":"k","value":"v","expires":1.893456e9}`:                  {Value: []byte("v"), Expiry: at},
		`{"key_base64":"aw","value_base64":"_-8="}`:                     {Value: []byte{0xff, 0xef}},
		`{"Key":"k","VALUE":"v"}`:                                       {Value: []byte("v")},
		`{"key":"k","value":"v","expires":"2030-01-01T01:00:00+01:00"}`: {Value: []byte("v"), Expiry: at},
		`{"key":"k","value":"v","expires":"2030-01-01 00:00:00Z"}`:      {Value: []byte("v"), Expiry: at},
		`{"key":"k","value":"v","expires":"2030-01-01 01:00:00 +0100"}`: {Value: []byte("v"), Expiry: at},
	} {
		got, errs := readAll(t, text)
		if len(got) != 1 || string(got[0].Key) != "k" || !reflect.DeepEqual(got[0].Item, want) || errs != nil {
			t.Errorf("%s: %+v %q", text, got, errs)
		}
	}
}

func TestReadReportsAndSkipsInvalidLines(t *testing.T) {
	for text, want := range map[string]string{
		`[{"key":"k","value":"v"}]`: "jq",
		`k,v`:                       "expected an object",
		`{"key":"k","value":"v"`:    "does not end",
		`{"key":"k","value":"v"} {"key":"l","value":"v"}`:         "after the object",
		`{"key":"k","value":"v"}]`:                                "after the object",
		`{"key":"k","value":"v\udcff"}`:                           "unpaired surrogate",
		`{"key":"k\uD83D!","value":"v"}`:                          "unpaired surrogate",
		`{"key":"k","value":"\\ufffd\ud83d"}`:                     "unpaired surrogate",
		"\x1f\x8b\x08\x08":                                        "compressed",
		`{"key":"k"}`:                                             "value: missing",
		`{"value":"v"}`:                                           "key: missing",
		`{"key":"","value":"v"}`:                                  "0 bytes",
		`{"key":"` + strings.Repeat("k", 251) + `","value":"v"}`:  "251 bytes",
		`{"key":"k","key_base64":"aw==","value":"v"}`:             "twice",
		`{"key":"k","value":{"a":1}}`:                             "quotes",
		`{"key":"k","value":true}`:                                "quotes",
		`{"key":"k","value_base64":"*"}`:                          "value_base64",
		`{"key":"k","value_base64":7}`:                            "line 2: value_base64: unexpected JSON 7",
		`{"key":"k","value":"v","ttl":60}`:                        `unknown field "ttl"`,
		`{"key":"k","value":"v","terms":"joe"}`:                   "terms: ",
		`{"key":"k","value":"v","flags":-1}`:                      "flags",
		`{"key":"k","value":"v","flags":4294967296}`:              "flags",
		`{"key":"k","value":"v","expires":3600}`:                  "1970",
		`{"key":"k","value":"v","expires":1893456000000}`:         "seconds since 1970",
		`{"key":"k","value":"v","expires":"01/02/2030"}`:          "expires",
		`{"key":"k","value":"v","expires":"2030-01-01 00:00:00"}`: "expires",
		`{"key":"k","value":"v","expires":"NaN"}`:                 "expires",
		"{\"key\":\"k\",\"value\":\"\xff\"}":                      "UTF-8",
	} {
		got, errs := readAll(t, "\n"+text+"\n"+`{"key":"next","value":"v"}`)
		if len(errs) != 1 || !strings.HasPrefix(errs[0], "line 2: ") || !strings.Contains(errs[0], want) || strings.Contains(errs[0], "Go ") || len(got) != 1 {
			t.Errorf("%s: %q, and %d more", text, errs, len(got))
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte(`{"key":"k","value":"v","flags":"7","expires":1893456000,"siblings":[{"value":"w"}]}`))
	f.Add([]byte(`{"key_base64":"aw","value_base64":"_-8="}`))
	f.Fuzz(func(t *testing.T, file []byte) {
		r := NewReader(bytes.NewReader(file))
		for {
			rec, err := r.Read()
			if _, ok := errors.AsType[*LineError](err); ok {
				continue
			}
			if err != nil {
				return
			}
			text := AppendJSON(nil, rec)
			again, err := NewReader(bytes.NewReader(text)).Read()
			if err != nil || !reflect.DeepEqual(again, rec) {
				t.Fatalf("%+v is written as %s, and read as %+v, %v", rec, text, again, err)
			}
		}
	})
}

func FuzzAppend(f *testing.F) {
	f.Add([]byte("k"), []byte("v\u0085\u2028\xff"), uint32(7), int64(1893456000123))
	f.Fuzz(func(t *testing.T, key, value []byte, flags uint32, expiry int64) {
		if len(key) == 0 || len(key) > kv.MaxKeyLen || expiry != 0 && (expiry < 946684800000 || expiry > 253402300799000) {
			return
		}
		rec := &Record{Key: key, Value: value, Flags: flags, Expiry: expiry}
		text := AppendJSON(nil, rec)
		got, err := NewReader(bytes.NewReader(text)).Read()
		if err != nil || !bytes.Equal(got.Key, key) || !bytes.Equal(got.Value, value) || got.Flags != flags || got.Expiry != expiry || !json.Valid(text) {
			t.Fatalf("%s is read as %+v, %v", text, got, err)
		}
	})
}

// Errors quote the invalid input without its control characters. To a terminal, 0x9b means the same
// as ESC [.
func TestErrorsOmitControlCharacters(t *testing.T) {
	for _, text := range []string{"{\"key\":[\"\u009b31m\"],\"value\":\"v\"}", "{\"key\":\"k\",\"value\":\"v\",\"expires\":\"\u009b31m\"}", "{\"key\":\"k\",\"\u009b31m\":1}"} {
		if _, err := NewReader(strings.NewReader(text)).Read(); err == nil || strings.Contains(err.Error(), "\u009b") || !strings.Contains(err.Error(), "31m") {
			t.Errorf("%q: %q", text, err)
		}
	}
}
