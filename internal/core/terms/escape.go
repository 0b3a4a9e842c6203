package terms

import (
	"bytes"
	"strings"
)

// EscapeExplicit returns given terms with escape applied to them. escape must write JSON's \uXXXX
// sequences. Those count only inside quotes, so a value that needs one is quoted first.
func EscapeExplicit(given []byte, escape func(string) string) string {
	if text := string(given); escape(text) == text {
		return text
	}
	var pairs []string
	for rest := given; len(rest) > 0; {
		one, next, err := cutPair(rest)
		if err != nil {
			return escape(string(given))
		}
		value := string(one.value)
		if !bytes.HasPrefix(one.value, []byte(`"`)) && escape(value) != value {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\t", `\t`).Replace(value) + `"`
		}
		pairs, rest = append(pairs, string(one.field)+"="+value), next
	}
	return escape(strings.Join(pairs, ", "))
}
