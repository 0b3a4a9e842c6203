package cli

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// enumFlag is a string flag that accepts only a fixed set of values.
type enumFlag struct {
	value   *string
	allowed []string
}

func (c enumFlag) Set(text string) error {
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

func addEnumFlag(cmd *cobra.Command, value *string, name, usage string, allowed ...string) {
	cmd.Flags().Var(enumFlag{value, allowed}, name, usage)
	err := cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(allowed, cobra.ShellCompDirectiveNoFileComp))
	if err != nil {
		panic(err) // Unreachable: the flag exists
	}
}

// byteSize is a flag for a number of bytes. Units are powers of 1024, so 1048576, 1024k, 1MiB, 1MB
// and 1m are equal.
type byteSize int64

const sizeUnits = "kmgt"

var errSize = errors.New("must be a size such as 1048576, 512k, 64MiB or 2g")

func (s *byteSize) Set(text string) error {
	digits := strings.TrimRight(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
	unit := strings.ToLower(strings.TrimSpace(text[len(digits):]))
	n, err := strconv.ParseUint(digits, 10, 63)
	if err != nil {
		return errSize
	}
	shift := 0
	if unit != "" && unit != "b" {
		i := strings.IndexByte(sizeUnits, unit[0])
		if rest := unit[1:]; i < 0 || rest != "" && rest != "b" && rest != "ib" {
			return errSize
		}
		shift = 10 * (i + 1)
	}
	if n > math.MaxInt64>>shift {
		return errSize
	}
	*s = byteSize(n << shift)
	return nil
}

// String formats the size in the largest unit that divides it.
func (s *byteSize) String() string {
	n, unit := int64(*s), ""
	for _, u := range sizeUnits {
		if n == 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, strings.ToUpper(string(u))+"iB"
	}
	return strconv.FormatInt(n, 10) + unit
}

func (s *byteSize) Type() string { return "size" }
