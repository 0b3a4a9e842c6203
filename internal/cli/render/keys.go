package render

import "unkai/internal/base/humanize"

// ReportedKey formats the key of a hot key or a slow operation. exact is set if JSON has altered a binary key.
func ReportedKey(key string, exact []byte, isHidden bool) string {
	switch {
	case isHidden:
		return HiddenKey
	case exact != nil:
		return humanize.Printable(string(exact))
	}
	return humanize.Printable(key)
}
