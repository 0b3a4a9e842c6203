package bugreport

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"unkai/internal/api"
)

// A bug report omits the names of keys unless the operator passes --keys, because they can hold private
// data.

const redacted = "[redacted]"

// safeTargets are the prefixes of the audit actions whose target is not a key. The target of a namespace or index
// action is its configured key prefix, which stays in the report.
var safeTargets = []string{
	"user ", "job ", "namespace ", "index ", "repair", "recover", "restore ", "upgrade ", "slow ", "backup ",
	"auto-replace",
}

// redactJSON removes the names of keys from a report. They occur in fields named "key", in "key_base64" if they are
// binary, in quotes within messages, and in audit events.
func redactJSON(text []byte) ([]byte, error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber() // Keeps large integers exact
	var v any
	if err := decoder.Decode(&v); err != nil {
		return nil, err
	}
	return json.Marshal(redactValue(v))
}

func redactValue(v any) any {
	switch v := v.(type) {
	case string:
		return redactText(v)
	case []any:
		for i := range v {
			v[i] = redactValue(v[i])
		}
	case map[string]any:
		for name := range v {
			v[name] = redactValue(v[name])
		}
		for _, name := range listKeyFields(v) {
			if _, ok := v[name]; ok {
				v[name] = redacted
			}
		}
	}
	return v
}

// listKeyFields returns the fields of an object that may hold a key.
func listKeyFields(object map[string]any) []string {
	action, _ := object["action"].(string)
	isSafe := slices.ContainsFunc(safeTargets, func(prefix string) bool { return strings.HasPrefix(action, prefix) })
	if object["kind"] == api.EventAudit && !isSafe && object["target"] != api.AllKeys {
		return []string{"key", "key_base64", "target", "detail", "error"}
	}
	return []string{"key", "key_base64"}
}

// redactText replaces everything from the first to the last double quote. A message may be truncated, so
// it replaces the rest of the text unless the quotes are balanced.
func redactText(text string) string {
	first := strings.IndexByte(text, '"')
	if first < 0 {
		return text
	}
	quotes, last := 0, first
	for i := first; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			quotes++
			last = i
		}
	}
	if quotes%2 != 0 {
		return text[:first] + redacted
	}
	return text[:first] + redacted + text[last+1:]
}
