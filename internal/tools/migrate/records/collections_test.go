package records

import (
	"bytes"
	"math"
	"strings"
	"testing"

	"unkai/internal/core/rediskey"
)

func TestCollectionsAreJSON(t *testing.T) {
	for _, line := range []string{
		`{"key":"k","type":"hash","value":{"z":"1","":"\n"},"cas":"18446744073709551615"}`,
		`{"key":"k","type":"hash","value_base64":{"/w==":"YQ=="}}`,
		`{"key":"k","type":"list","value":["a","a",""],"expires":"2030-01-01T00:00:00Z","cas":"7","cas_expires":"2031-01-01T00:00:00Z"}`,
		`{"key":"k","type":"set","value":["b","a"],"stale":true}`,
		`{"key":"k","type":"zset","value":{"low":"-inf","zero":-0,"tiny":5e-324,"a":0.1,"time":1799137028569,"high":"inf"}}`,
		`{"key":"k","value":"\u0005short","flags":1380471601}`, // Not a valid hash
	} {
		rec, err := parseLine([]byte(line))
		if err != nil {
			t.Errorf("%s: %v", line, err)
		} else if got := string(AppendJSON(nil, rec)); got != line+"\n" {
			t.Errorf("got %swant %s", got, line)
		}
	}
}

func TestInvalidCollectionsAreExplained(t *testing.T) {
	for fields, want := range map[string]string{
		`"type":"hash","value":["a"]`:             "must be an object",
		`"type":"list","value":"a"`:               "must be an array",
		`"type":"set","value":[]`:                 "is empty",
		`"type":"set","value":["a","a"]`:          "twice",
		`"type":"hash","value":{"a":1,"a":2}`:     "twice",
		`"type":"hash","value":{"a":null}`:        "not a string",
		`"type":"hash","value":{"\ud83d":"v"}`:    "surrogate",
		`"type":"zset","value":{"a":"NaN"}`:       "must be a number",
		`"type":"list","value":["a"],"flags":3`:   "flags",
		`"type":"stream","value":"a"`:             "type",
		`"value":"a","cas":3.9876103584828621e17`: "string of digits",
	} {
		if _, err := parseLine([]byte(`{"key":"k",` + fields + `}`)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}

// Any bytes under the flags of a type survive an export, and count as one key in both formats.
func FuzzCollections(f *testing.F) {
	f.Add([]byte("\x01f\x01v\x03DEL\x0d*2\r\n$3\r\nDEL\r\n"))
	f.Add([]byte("\x81\x00a\x01\xff"))
	f.Add(rediskey.AppendScored(nil, rediskey.Scored{Member: []byte("m"), Score: math.NaN()}))
	f.Fuzz(func(t *testing.T, value []byte) {
		for _, flags := range flagsOfType {
			want := &Record{Key: []byte("DEL"), Flags: flags}
			want.SetPlainValue(value)
			line := AppendJSON(nil, want)
			got, err := parseLine(bytes.TrimSpace(line))
			if err != nil || got.Flags != flags || !bytes.Equal(got.Value, want.Value) {
				t.Fatalf("%s: got %+v, %v", line, got, err)
			}
			commands, _ := new(CommandEncoder).Append(nil, want)
			for _, file := range [][]byte{line, commands} {
				if n, err := CountKeys(bytes.NewReader(bytes.Repeat(file, 2))); n != 2 || err != nil {
					t.Fatalf("%q twice has %d keys, %v", file, n, err)
				}
			}
		}
	})
}

func TestDigestIgnoresOnlyTheOrderOfHashesAndSets(t *testing.T) {
	for _, test := range []struct {
		a, b  string
		equal bool
	}{
		{`"type":"hash","value":{"a":1,"b":2}`, `"type":"hash","value":{"b":2,"a":1}`, true},
		{`"type":"hash","value":{"a":1,"b":2}`, `"type":"hash","value":{"a":2,"b":1}`, false},
		{`"type":"set","value":[1,2]`, `"type":"set","value":[2,1]`, true},
		{`"type":"list","value":[1,2]`, `"type":"list","value":[2,1]`, false},
		{`"type":"list","value":[1]`, `"type":"set","value":[1]`, false},
		{`"value":1`, `"value":1,"stale":true`, false},
		{`"value":1`, `"value":1,"terms":"a=b"`, false},
	} {
		digest := func(fields string) uint64 {
			rec, err := parseLine([]byte(`{"key":"k",` + fields + `}`))
			if err != nil {
				t.Fatal(err)
			}
			return DigestContent(rec.Item)
		}
		if (digest(test.a) == digest(test.b)) != test.equal {
			t.Errorf("%s and %s: equal is not %t", test.a, test.b, test.equal)
		}
	}
}
