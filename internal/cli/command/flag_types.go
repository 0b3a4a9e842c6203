package command

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/base/humanize"
)

// enumFlag is a string flag that accepts only a fixed set of values. It ignores case.
type enumFlag struct {
	value   *string
	allowed []string
}

func (c enumFlag) Set(text string) error {
	text = strings.ToLower(text)
	if !slices.Contains(c.allowed, text) {
		last := len(c.allowed) - 1
		return fmt.Errorf("must be %s or %s", strings.Join(c.allowed[:last], ", "), c.allowed[last])
	}
	*c.value = text
	return nil
}

func (c enumFlag) String() string {
	if c.value == nil { // pflag calls String on a zero value
		return ""
	}
	return *c.value
}

func (c enumFlag) Type() string { return strings.Join(c.allowed, "|") }

// AddEnumFlag adds a string flag that accepts only the allowed values.
func AddEnumFlag(cmd *cobra.Command, value *string, name, usage string, allowed ...string) {
	cmd.Flags().Var(enumFlag{value, allowed}, name, usage)
}

// RegisterEnumCompletions adds shell completion to the enum flags of cmd and its subcommands. Cobra keeps these flags
// in a global map forever. AddEnumFlag therefore must not register them: a running node builds a new serve command for
// each 'unkai status --restart-safe', and would leak its flags.
func RegisterEnumCompletions(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		enum, isEnum := f.Value.(enumFlag)
		if !isEnum {
			return
		}
		complete := cobra.FixedCompletions(enum.allowed, cobra.ShellCompDirectiveNoFileComp)
		if err := cmd.RegisterFlagCompletionFunc(f.Name, complete); err != nil {
			panic(err) // Unreachable: the flag exists
		}
	})
	for _, sub := range cmd.Commands() {
		RegisterEnumCompletions(sub)
	}
}

// ByteSize is a flag for a number of bytes. Units are powers of 1024, so 1048576, 1024k, 1MiB, 1MB
// and 1m are equal. A fraction, as in 1.1k, is rounded down to whole bytes.
type ByteSize int64

const sizeUnits = "kmgt"

var errSize = errors.New("must be a size such as 1048576, 512k, 64MiB or 2g")

var sizePattern = regexp.MustCompile(`^(\d+(?:\.\d+)?) *(?:([kmgt])(?:i?b)?|b?) *$`)

// Set implements [pflag.Value].
func (s *ByteSize) Set(text string) error {
	match := sizePattern.FindStringSubmatch(strings.ToLower(text))
	if match == nil {
		return errSize
	}
	number, unit := match[1], match[2]
	size, ok := new(big.Rat).SetString(number)
	if !ok {
		return errSize
	}
	if unit == "" && !size.IsInt() { // A fraction of a byte
		return errSize
	}
	if unit != "" {
		power := strings.Index(sizeUnits, unit) + 1 // Of 1024
		size.Mul(size, big.NewRat(1<<(10*power), 1))
	}
	n := new(big.Int).Quo(size.Num(), size.Denom())
	if !n.IsInt64() || n.Sign() != size.Sign() { // Rounding must not yield 0, which often means no limit.
		return errSize
	}
	*s = ByteSize(n.Int64())
	return nil
}

func (s *ByteSize) String() string { return humanize.ExactBytes(int64(*s)) }

// Type implements [pflag.Value].
func (s *ByteSize) Type() string { return "size" }

// TTLFlag is a flag for a TTL in seconds. It accepts a number of seconds, or a duration that may
// start with days, as in 1d12h. It rounds up to whole seconds. 0 means no TTL.
type TTLFlag int64

var errTTL = errors.New("must be a duration such as 90s, 15m, 12h or 30d, up to 100 years")

// Set implements [pflag.Value].
func (t *TTLFlag) Set(text string) error {
	const hoursPerDay = 24
	const maxTTL = 100 * 366 * hoursPerDay * time.Hour
	if strings.ContainsAny(text, "+-") {
		return errTTL
	}
	if strings.Trim(text, "0123456789") == "" {
		text += "s"
	}
	var ttl time.Duration
	if days, rest, ok := strings.Cut(text, "d"); ok {
		// ParseDuration has no unit for days, so parse them as hours and multiply.
		hours, err := time.ParseDuration(days + "h")
		isNumber := strings.Trim(days, "0123456789.") == ""
		if err != nil || !isNumber || hours > maxTTL/hoursPerDay {
			return errTTL
		}
		ttl = hours * hoursPerDay
		text = "0s" + rest // Valid even if rest is empty
	}
	rest, err := time.ParseDuration(text)
	if err != nil || rest > maxTTL-ttl {
		return errTTL
	}
	*t = TTLFlag((ttl + rest + time.Second - 1) / time.Second)
	return nil
}

func (t *TTLFlag) String() string { return strconv.FormatInt(int64(*t), 10) }

// Type implements [pflag.Value].
func (t *TTLFlag) Type() string { return "duration" }

// ExplainValueError replaces the parser's error for one of pflag's types with the syntax that the
// flag expects.
func ExplainValueError(f *pflag.Flag, err error) error {
	switch kind := f.Value.Type(); {
	case errors.Is(err, errTTL):
		return err
	case errors.Is(err, strconv.ErrRange):
		return errors.New("the number is out of range")
	case kind == "intSlice":
		return errors.New("must be whole numbers separated by commas")
	case kind == "stringSlice":
		return errors.New("must be a comma-separated list with balanced quotes")
	case strings.HasPrefix(kind, "int"):
		return errors.New("must be a whole number")
	case strings.HasPrefix(kind, "uint"):
		return errors.New("must be a whole number, 0 or greater")
	case strings.HasPrefix(kind, "float"):
		return errors.New("must be a number")
	case kind == "bool":
		return errors.New("must be true or false")
	case kind == "duration":
		return errors.New("must be a duration with a unit, such as 500ms, 30s, 10m or 2h")
	}
	return err
}
