package cli

import (
	"fmt"
	"strings"

	"unkai/internal/api"
)

// showProgress replaces the lines that it last wrote to the terminal; a single empty line clears
// them. It turns off line wrapping, so that it knows how many rows to erase.
func (o *app) showProgress(lines ...string) {
	if !o.terminal {
		return
	}
	up := ""
	if o.progressLines > 1 {
		up = fmt.Sprintf("\x1b[%dA", o.progressLines-1)
	}
	o.progressLines = len(lines)
	_, _ = fmt.Fprintf(o.err, "%s\r\x1b[J\x1b[?7l%s\x1b[?7h", up, api.EscapeControls(strings.Join(lines, "\n")))
}
