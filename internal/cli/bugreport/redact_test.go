package bugreport

import (
	"fmt"
	"strings"
	"testing"
)

func TestRedactJSON(t *testing.T) {
	got, err := redactJSON([]byte(`{"id": 18446744073709551615, "operations": [{"key": "SECRET", "failed": "record \"SECRET\" is corrupt"}],
		"events": [{"kind": "audit", "action": "delete prefix", "target": "SECRET"}, {"kind": "audit", "action": "a later action", "detail": "SECRET"},
		{"key": "?", "key_base64": "SECRET"},
		{"kind": "audit", "action": "user add", "target": "app"}, {"kind": "node", "action": "node down", "target": "db1"}]}`))
	if err != nil || strings.Contains(string(got), "SECRET") {
		t.Fatalf("%s (%v)", got, err)
	}
	for _, kept := range []string{"18446744073709551615", "is corrupt", `"app"`, `"db1"`} {
		if !strings.Contains(string(got), kept) {
			t.Errorf("%s lacks %s", got, kept)
		}
	}
}

// No part of a quoted key survives, even in a truncated message.
func FuzzRedactText(f *testing.F) {
	f.Add(`a"b\`, uint8(9))
	f.Add(`a"b"c`, uint8(200))
	f.Fuzz(func(t *testing.T, key string, length uint8) {
		text := fmt.Sprintf("key %q is bad", key)
		got := redactText(text[:min(len(text), int(length))])
		whole := "key " + redacted + " is bad"
		if !strings.HasPrefix(whole, got) {
			t.Errorf("%q became %q", text, got)
		}
	})
}
