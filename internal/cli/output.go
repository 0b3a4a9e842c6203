package cli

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
	"unkai/internal/cli/render"
)

// printf prints text or JSON on standard output, with control characters escaped.
func (a *app) printf(format string, args ...any) error {
	if _, err := io.WriteString(a.out, api.EscapeControls(fmt.Sprintf(format, args...))); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

func (a *app) printJSON(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	return a.printf("%s\n", b)
}

func (a *app) printNote(format string, args ...any) {
	a.printErr("%s\n", render.Wrap("note: "+fmt.Sprintf(format, args...), "  "))
}

// printErr prints on standard error. It ignores write errors, which it could not report.
func (a *app) printErr(format string, args ...any) {
	_, _ = fmt.Fprintf(escapingWriter{a.err}, format, args...)
}

// showProgress replaces the lines that it last wrote to the terminal; a single empty line clears
// them. It turns off line wrapping, so that it knows how many rows to erase.
func (a *app) showProgress(lines ...string) {
	if !a.terminal {
		return
	}
	up := ""
	if a.progressLines > 1 {
		up = fmt.Sprintf("\x1b[%dA", a.progressLines-1) // Move the cursor up
	}
	a.progressLines = len(lines)
	// Return to the first column, erase to the end of the screen, and print with line wrapping off.
	_, _ = fmt.Fprintf(a.err, "%s\r\x1b[J\x1b[?7l%s\x1b[?7h", up, api.EscapeControls(strings.Join(lines, "\n")))
}

var errDeclined = errors.New("cancelled; nothing was changed")

// confirm prompts for confirmation. It returns a usage error unless standard error is a terminal.
func (a *app) confirm(prompt string) error {
	if !a.terminal {
		return usageError{errors.New("cannot ask for confirmation without a terminal; pass --yes")}
	}
	a.printErr("%s [y/N] ", prompt)
	line, err := bufio.NewReader(a.in).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the confirmation: %w", err)
	}
	if err != nil { // The terminal echoes no newline for Ctrl-D.
		a.printErr("\n")
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return errDeclined
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// escapingWriter escapes control characters in text or JSON. Each write must hold whole
// characters.
type escapingWriter struct{ io.Writer }

func (w escapingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.Writer, api.EscapeControls(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// printResult prints v as JSON if asJSON is set, and text otherwise.
func (a *app) printResult(asJSON bool, v any, text string) error {
	if asJSON {
		return a.printJSON(v)
	}
	return a.printf("%s", text)
}

// printSecret prints text. If standard output is a file that all users may access, it first makes the file private.
func (a *app) printSecret(text string) error {
	if f, isFile := a.out.(*os.File); isFile {
		info, err := f.Stat()
		if err == nil && info.Mode().IsRegular() && info.Mode()&0o007 != 0 {
			err = f.Chmod(info.Mode().Perm() & 0o700)
		}
		if err != nil {
			return fmt.Errorf("make the output private: %w", err)
		}
	}
	return a.printf("%s", text)
}
