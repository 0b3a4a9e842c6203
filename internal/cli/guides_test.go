package cli

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"unkai/internal/cli/command"
)

var (
	guideBlock = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	guideSpan  = regexp.MustCompile("`([^`]+)`")
	// guideCommand matches the arguments of a command, up to a shell operator. The name appears twice in
	// "docker exec unkai unkai status".
	guideCommand = regexp.MustCompile(`(?m)(?:^| |\./cmd/)(?:unkai )+([a-z][^|&;<>)\n]*)`)
	shellComment = regexp.MustCompile(`(?m)(?:^| )#.*`)
	// shellNoise removes what the shell would not pass on, and the ellipsis that stands for other flags.
	shellNoise = strings.NewReplacer("\\\n", " ", " 2>", " >", " ... ", " ")
)

// Tests run only some commands of the guides as written. This one finds a wrong command or flag in any of them.
func TestCommandsInGuidesParse(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var recipes, mentions int
	for _, page := range append(pages, "../../README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		scripts, spans := splitGuideCode(string(text))
		for _, args := range listGuideCommands(scripts) {
			recipes++
			if err := checkRecipe(args); err != nil {
				t.Errorf("%s: unkai %q: %v", page, args, err)
			}
		}
		for _, args := range listGuideCommands(spans) {
			mentions++
			if err := checkMention(args); err != nil {
				t.Errorf("%s: unkai %q: %v", page, args, err)
			}
		}
	}
	if recipes == 0 || mentions == 0 {
		t.Errorf("found %d commands in code blocks and %d in the text", recipes, mentions)
	}
}

// splitGuideCode returns the shell blocks of a page, and its code spans with one span per line.
func splitGuideCode(page string) (scripts, spans string) {
	for _, block := range guideBlock.FindAllStringSubmatch(page, -1) {
		if language := block[1]; language == "sh" || language == "console" {
			scripts += block[2]
		}
	}
	prose := guideBlock.ReplaceAllString(page, "")
	for _, span := range guideSpan.FindAllStringSubmatch(prose, -1) {
		spans += strings.ReplaceAll(span[1], "\n", " ") + "\n"
	}
	return scripts, spans
}

// listGuideCommands returns the arguments of each unkai command in a script. A quoted argument must have no spaces.
func listGuideCommands(script string) (commands [][]string) {
	script = shellComment.ReplaceAllString(script, "")
	script = shellNoise.Replace(script)
	for _, match := range guideCommand.FindAllStringSubmatch(script, -1) {
		var args []string
		for word := range strings.FieldsSeq(match[1]) {
			args = append(args, strings.Trim(word, `'"`))
		}
		commands = append(commands, args)
	}
	return commands
}

// checkRecipe checks a complete command line, without running it.
func checkRecipe(args []string) error {
	cmd, rest, err := newRootCommand(&command.App{}).Find(args)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

// checkMention checks a command in a sentence, which may omit its arguments or the value of its last flag.
func checkMention(args []string) error {
	cmd, rest, err := newRootCommand(&command.App{}).Find(args)
	if err != nil {
		return err
	}
	err = cmd.ParseFlags(rest)
	if _, lacksValue := errors.AsType[*pflag.ValueRequiredError](err); err != nil && !lacksValue {
		return err
	}
	if cmd.Flags().NArg() == 0 {
		return nil
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}
