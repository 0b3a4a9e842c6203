package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"unkai/bench/internal/system"
)

// findLastRelease returns the commit in the first heading of a changelog that has one.
func findLastRelease(path string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	match := regexp.MustCompile(`(?m)^## .*, commit ([0-9a-f]+)`).FindSubmatch(text)
	if match == nil {
		return "", fmt.Errorf("%s lists no release", path)
	}
	return string(match[1]), nil
}

// BuildLastRelease builds the last release in dir, and returns the path of its binary.
func BuildLastRelease(ctx context.Context, dir string) (string, error) {
	commit, err := findLastRelease("../CHANGELOG.md")
	if err != nil {
		return "", err
	}
	sources, binary := filepath.Join(dir, commit), filepath.Join(dir, "unkai-"+commit)
	for _, args := range [][]string{{"clone", "--shared", "--no-checkout", "..", sources}, {"-C", sources, "checkout", commit}} {
		if out, err := exec.CommandContext(ctx, "git", args...).CombinedOutput(); err != nil {
			return "", fmt.Errorf("git: %w: %s", err, out)
		}
	}
	return binary, Build(ctx, sources, system.Unkai.Package, binary)
}
