package command

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/pflag"

	"unkai/internal/base/setting"
	"unkai/internal/base/textfile"
	"unkai/internal/cli/provision"
)

// A setting has three spellings: the flag --max-value, the environment variable UNKAI_MAX_VALUE and
// the TOML key max-value. They take precedence in that order.

// ConfigFlag names the configuration file. The file cannot set it.
const ConfigFlag = "config"

// commandLineOnly lists the flags that the environment and the file cannot set in any command. A command adds its own
// with MarkCommandLineOnly.
var commandLineOnly = []string{
	"help", "json", "yes", "wait", "verbose", IfNotExistsFlag, ConfigFlag, "max-ttl", "max-bytes", "evict", "home",
	"local", "lost", "new-identity", "acknowledge",
}

// commandLineOnlyAnnotation marks such a flag of one command. Another command may have a setting of that name.
const commandLineOnlyAnnotation = "command-line-only"

// MarkCommandLineOnly keeps the environment and the file from setting the named flags.
func MarkCommandLineOnly(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		flags.Lookup(name).Annotations = map[string][]string{commandLineOnlyAnnotation: nil}
	}
}

// EnvName returns the environment variable of a setting.
func EnvName(name string) string {
	return "UNKAI_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// SettingNames returns the flags that the environment and the file can set.
func SettingNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		_, isMarked := f.Annotations[commandLineOnlyAnnotation]
		if !isMarked && !slices.Contains(commandLineOnly, f.Name) {
			names = append(names, f.Name)
		}
	})
	return names
}

// SettingSources maps each setting that was given to its flag, variable or file location.
type SettingSources map[string]string

// The sources of a setting, from the lowest precedence to the highest.
const (
	FromDefault = iota
	FromFile
	FromEnv
	fromFlag
)

// Precedence ranks the source of a setting.
func (from SettingSources) Precedence(name string) int {
	switch from[name] {
	case "--" + name:
		return fromFlag
	case EnvName(name):
		return FromEnv
	case "":
		return FromDefault
	}
	return FromFile
}

// AddSource appends the sources of its settings to each setting.Error in err.
func (from SettingSources) AddSource(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var all []error
		for _, e := range joined.Unwrap() {
			all = append(all, from.AddSource(e))
		}
		return errors.Join(all...)
	}
	var invalid *setting.Error
	if !errors.As(err, &invalid) {
		return err
	}
	var where []string
	for _, name := range invalid.Names {
		if from[name] != "" {
			where = append(where, from[name])
		}
	}
	if len(where) == 0 {
		return err
	}
	return fmt.Errorf("%w (from %s)", err, strings.Join(where, ", "))
}

// prefixSettings limit a process to some keys. An empty variable for one of them usually comes from an unset one, as in
// UNKAI_PREFIX=${TENANT}.
var prefixSettings = []string{"prefix", "flush-prefix"}

// LoadSettings sets each flag that is not on the command line from the environment or the
// configuration file. It ignores empty variables, except those of prefixSettings.
func LoadSettings(flags *pflag.FlagSet, env func(string) (string, bool)) (SettingSources, error) {
	var file map[string]FileSetting
	if path := ConfigPath(flags, env); path != "" {
		var err error
		if file, err = ReadConfigFile(path, SettingNames(flags)); err != nil {
			return nil, err
		}
	}
	return applySettings(flags, SettingNames(flags), env, file)
}

// applySettings is LoadSettings for the given flags and a file that is already read.
func applySettings(
	flags *pflag.FlagSet, names []string, env func(string) (string, bool), file map[string]FileSetting,
) (SettingSources, error) {
	from := SettingSources{}
	var errs []error
	for _, name := range names {
		f := flags.Lookup(name)
		text, ok := env(EnvName(name))
		where := EnvName(name)
		defaultText, _ := env(EnvName("default-" + name))
		switch e, inFile := file[name]; {
		case f.Changed:
			from[name] = "--" + name
			continue
		case ok && text != "": // The variable applies; text and where already describe it
		case inFile:
			text, where = e.Text, e.Location
		case ok && slices.Contains(prefixSettings, name):
			errs = append(errs,
				fmt.Errorf("%s: %s is empty, which would select all keys; set a prefix, or unset it", name, where))
			continue
		// A variable such as UNKAI_DEFAULT_LISTEN ranks below the file. The container image sets its addresses that
		// way, so that a file can override them.
		case !ok && defaultText != "":
			text, where = defaultText, EnvName("default-"+name)
		default:
			continue
		}
		from[name] = where
		if err := f.Value.Set(text); err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %q: %w", where, name, text, ExplainValueError(f, err)))
		}
	}
	errs = append(errs, trimLists(flags))
	return from, errors.Join(errs...)
}

// trimLists removes surrounding spaces and empty elements from all comma-separated lists.
func trimLists(flags *pflag.FlagSet) error {
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok && IsCommaSeparated(f) {
			parts := list.GetSlice()
			for i := range parts {
				parts[i] = strings.TrimSpace(parts[i])
			}
			errs = append(errs, list.Replace(slices.DeleteFunc(parts, func(s string) bool { return s == "" })))
		}
	})
	return errors.Join(errs...)
}

// ConfigPath returns the file that --config or its variable names, or "" if there is none.
func ConfigPath(flags *pflag.FlagSet, env func(string) (string, bool)) string {
	f := flags.Lookup(ConfigFlag)
	if f == nil {
		return ""
	}
	if !f.Changed {
		path, _ := env(EnvName(ConfigFlag))
		return path
	}
	return f.Value.String()
}

// FileSetting is a value from the configuration file and its FILE:LINE.
type FileSetting struct {
	Text, Location string
	isImplied      bool // Derived from another setting
}

// ReadConfigFile reads settings from a TOML file, and rejects unknown names.
func ReadConfigFile(path string, known []string) (map[string]FileSetting, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the configuration: %w", err)
	}
	if b, err = textfile.Decode(b); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var values map[string]any
	if err := toml.Unmarshal(b, &values); err != nil {
		if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
			row, column := decodeErr.Position()
			if r, ok := findInvisibleRune(b, row); ok {
				return nil, fmt.Errorf(
					"%s:%d: the line contains a non-breaking space or another invisible character (%U); type it again",
					path, row, r)
			}
			if line := suggestQuotedLine(b, row, known); line != "" {
				return nil, fmt.Errorf("%s:%d: a string must be in straight quotes: %s", path, row, line)
			}
			return nil, fmt.Errorf("%s:%d:%d: %w", path, row, column, err)
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	file := map[string]FileSetting{}
	var errs []error
	for _, key := range listTOMLKeys(b) {
		name := strings.Join(key.Key(), ".")
		row, _ := key.Position()
		where := fmt.Sprintf("%s:%d", path, row)
		if !slices.Contains(known, name) {
			err := fmt.Errorf("%s: unknown setting %q", where, name)
			if suggestion := ClosestName(name, known); suggestion != "" {
				err = fmt.Errorf("%w; did you mean %q?", err, suggestion)
			}
			errs = append(errs, err)
			continue
		}
		text, err := formatTOMLValue(values[name])
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %w", where, name, err))
		}
		// A path that starts with "${CONFIG_DIR}/" is relative to the configuration file.
		if rest, ok := strings.CutPrefix(text, provision.ConfigDirPrefix); ok {
			text = filepath.Join(filepath.Dir(path), rest)
		}
		file[name] = FileSetting{Text: text, Location: where}
	}
	return file, errors.Join(errs...)
}

// findInvisibleRune returns a character of a line that looks like a space or like nothing, and is not
// ASCII. Text that was pasted from a web page can have one. It ignores comments.
func findInvisibleRune(file []byte, row int) (rune, bool) {
	lines := strings.Split(string(file), "\n")
	if row < 1 || row > len(lines) {
		return 0, false
	}
	line, _, _ := strings.Cut(lines[row-1], "#")
	for _, r := range line {
		if r > unicode.MaxASCII && !unicode.IsPrint(r) {
			return r, true
		}
	}
	return 0, false
}

// suggestQuotedLine returns the corrected form of a line whose value has no quotes or typographic
// quotes. It returns "" for other lines.
func suggestQuotedLine(file []byte, row int, known []string) string {
	lines := strings.Split(string(file), "\n")
	if row < 1 || row > len(lines) {
		return ""
	}
	name, value, _ := strings.Cut(lines[row-1], "=")
	name = strings.TrimSpace(name)
	value, _, _ = strings.Cut(value, " #")
	value = strings.TrimSpace(value)
	if value == "" || strings.ContainsAny(value, "\"'[]{}=") || !slices.Contains(known, name) {
		return ""
	}
	return fmt.Sprintf("%s = %q", name, strings.Trim(value, "“”„‘’"))
}

// listTOMLKeys returns the keys of a document with their positions. The library has no API for
// this, but strict decoding into an empty struct reports every key as unknown.
func listTOMLKeys(document []byte) []toml.DecodeError {
	d := toml.NewDecoder(bytes.NewReader(document)).DisallowUnknownFields()
	if all, ok := errors.AsType[*toml.StrictMissingError](d.Decode(new(struct{}))); ok {
		return all.Errors
	}
	return nil
}

// formatTOMLValue converts a TOML value to its command-line form.
func formatTOMLValue(value any) (string, error) {
	switch v := value.(type) {
	case string:
		return v, nil
	case int64, float64, bool:
		return fmt.Sprint(v), nil
	case []any:
		var parts []string
		for _, e := range v {
			s, ok := e.(string)
			if !ok {
				return "", fmt.Errorf("%v is not a string", e)
			}
			parts = append(parts, s)
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("must be a string, a number, a boolean or a list of strings")
}

// IsCommaSeparated reports whether a flag takes a comma-separated list. Other list flags are repeated for each value,
// because their values, such as keys and paths, may contain commas and spaces.
func IsCommaSeparated(f *pflag.Flag) bool { return f.Value.Type() == "stringSlice" }

// IfNotExistsFlag names the flag that makes a command which creates an object safe to repeat.
const IfNotExistsFlag = "if-not-exists"

// Off is the value that disables a setting such as --http.
const Off = "off"
