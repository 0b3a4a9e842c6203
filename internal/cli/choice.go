package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// enumFlag is a string flag that accepts only a fixed set of values.
type enumFlag struct {
	value   *string
	allowed []string
}

// Set implements pflag.Value.
func (c enumFlag) Set(text string) error {
	if !slices.Contains(c.allowed, text) {
		last := len(c.allowed) - 1
		return fmt.Errorf("must be %s or %s", strings.Join(c.allowed[:last], ", "), c.allowed[last])
	}
	*c.value = text
	return nil
}

// String implements pflag.Value.
func (c enumFlag) String() string {
	if c.value == nil { // pflag calls String on a zero value
		return ""
	}
	return *c.value
}

// Type implements pflag.Value.
func (c enumFlag) Type() string { return strings.Join(c.allowed, "|") }

// addEnumFlag adds an enumFlag to cmd, with shell completion.
func addEnumFlag(cmd *cobra.Command, value *string, name, usage string, allowed ...string) {
	cmd.Flags().Var(enumFlag{value, allowed}, name, usage)
	err := cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(allowed, cobra.ShellCompDirectiveNoFileComp))
	if err != nil {
		panic(err) // Unreachable: the flag exists
	}
}
