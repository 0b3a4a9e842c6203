package terms

import (
	"bytes"
	"strings"
)

// EscapeExplicit applies escape to explicit terms, the FIELD=VALUE pairs that a client has supplied with
// a value. escape must write JSON's \uXXXX sequences. Those are valid only inside quotes, so a value
// that needs one is quoted first.
func EscapeExplicit(explicit []byte, escape func(string) string) string {
	if text := string(explicit); escape(text) == text {
		return text
	}
	var pairs []string
	for rest := explicit; len(rest) > 0; {
		term, next, err := cutTerm(rest)
		if err != nil {
			return escape(string(explicit))
		}
		value := string(term.value)
		if !bytes.HasPrefix(term.value, []byte(`"`)) && escape(value) != value {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\t", `\t`).Replace(value) + `"`
		}
		pairs = append(pairs, string(term.field)+"="+value)
		rest = next
	}
	return escape(strings.Join(pairs, ", "))
}
