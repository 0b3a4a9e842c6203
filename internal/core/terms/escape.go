package terms

import (
	"bytes"
	"strings"
)

// EscapeExplicit applies escape to explicit terms. escape must write JSON's \uXXXX sequences. Those
// are valid only inside quotes, so a value that needs one is quoted first.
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
		pairs, rest = append(pairs, string(term.field)+"="+value), next
	}
	return escape(strings.Join(pairs, ", "))
}
