package command

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// Printf prints text or JSON on standard output, with control characters escaped.
func (a *App) Printf(format string, args ...any) error {
	if _, err := io.WriteString(a.Out, api.EscapeControls(fmt.Sprintf(format, args...))); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

// PrintJSON prints v as indented JSON on standard output.
func (a *App) PrintJSON(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	return a.Printf("%s\n", b)
}

// PrintNote prints a wrapped note on standard error.
func (a *App) PrintNote(format string, args ...any) {
	a.PrintErr("%s\n", render.Wrap("note: "+fmt.Sprintf(format, args...), "  "))
}

// PrintErr prints on standard error. It ignores write errors, which it could not report.
func (a *App) PrintErr(format string, args ...any) {
	_, _ = fmt.Fprintf(EscapingWriter{a.Err}, format, args...)
}

// ShowProgress replaces the lines that it last wrote to the terminal; a single empty line clears
// them. It turns off line wrapping, so that it knows how many rows to erase.
func (a *App) ShowProgress(lines ...string) {
	if !a.Terminal {
		return
	}
	up := ""
	if a.progressLines > 1 {
		up = fmt.Sprintf("\x1b[%dA", a.progressLines-1) // Move the cursor up
	}
	a.progressLines = len(lines)
	// Return to the first column, erase to the end of the screen, and print with line wrapping off.
	_, _ = fmt.Fprintf(a.Err, "%s\r\x1b[J\x1b[?7l%s\x1b[?7h", up, api.EscapeControls(strings.Join(lines, "\n")))
}

// ErrDeclined reports that the user did not confirm a change.
var ErrDeclined = errors.New("cancelled; nothing was changed")

// Confirm prompts for confirmation. It returns a usage error unless standard error is a terminal.
func (a *App) Confirm(prompt string) error {
	if !a.Terminal {
		return UsageErrorf("cannot ask for confirmation without a terminal; pass --yes")
	}
	a.PrintErr("%s [y/N] ", prompt)
	line, err := bufio.NewReader(a.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the confirmation: %w", err)
	}
	if err != nil { // The terminal echoes no newline for Ctrl-D.
		a.PrintErr("\n")
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return ErrDeclined
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// EscapingWriter escapes control characters in text or JSON. Each write must hold whole
// characters.
type EscapingWriter struct{ io.Writer }

func (w EscapingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.Writer, api.EscapeControls(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// PrintResult prints v as JSON if asJSON is set, and text otherwise.
func (a *App) PrintResult(asJSON bool, v any, text string) error {
	if asJSON {
		return a.PrintJSON(v)
	}
	return a.Printf("%s", text)
}

// PrintSecret prints text. If standard output is a file that all users may access, it first makes the file private.
func (a *App) PrintSecret(text string) error {
	if f, isFile := a.Out.(*os.File); isFile {
		info, err := f.Stat()
		if err == nil && info.Mode().IsRegular() && info.Mode()&0o007 != 0 {
			err = f.Chmod(info.Mode().Perm() & 0o700)
		}
		if err != nil {
			return fmt.Errorf("make the output private: %w", err)
		}
	}
	return a.Printf("%s", text)
}

// WarnAboutWildcard prints a note for a Redis-style pattern such as cart:*. Keys may contain a
// star, so the prefix is still valid.
func WarnAboutWildcard(app *App, prefix string) {
	if strings.HasSuffix(prefix, "*") {
		app.PrintNote("a prefix is not a pattern: %s matches only keys that contain the *", humanize.Printable(prefix))
	}
}
