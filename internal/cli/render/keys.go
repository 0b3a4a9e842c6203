package render

import "unkai/internal/base/humanize"

// ReportedKey formats the key of a hot key or a slow operation. A JSON string cannot hold a key that is not valid
// UTF-8, so exact then has its bytes. isHidden means that the user may not read the key.
func ReportedKey(key string, exact []byte, isHidden bool) string {
	switch {
	case isHidden:
		return HiddenKey
	case exact != nil:
		return humanize.Printable(string(exact))
	}
	return humanize.Printable(key)
}
