package command

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"unkai/internal/process/lifecycle"
)

// BuildInfo describes this binary. Commit is empty if it was built outside a checkout.
type BuildInfo struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Modified bool   `json:"modified,omitempty"` // The checkout had uncommitted changes
	Go       string `json:"go"`
	OS       string `json:"os"`
	Arch     string `json:"arch"`
}

// CurrentBuild returns the description of this binary.
func CurrentBuild() BuildInfo {
	b := BuildInfo{Version: lifecycle.Version, Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

func (b BuildInfo) String() string {
	from := ""
	if b.Commit != "" {
		from = ", commit " + b.Commit[:min(12, len(b.Commit))]
		if b.Modified {
			from += " with changes"
		}
	}
	return fmt.Sprintf("unkai %s%s, %s %s/%s", b.Version, from, b.Go, b.OS, b.Arch)
}
