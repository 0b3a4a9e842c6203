package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// edit is a text replacement in a file of the Go runtime.
type edit struct{ file, old, replacement string }

// The build tag faketime gives the runtime a virtual clock, which jumps to the next timer when no goroutine
// can run and no socket is ready. These edits remove the other causes of differences between runs.
var edits = []edit{
	// The monitor thread preempts goroutines and polls the network in real time.
	{"proc.go", "\tif haveSysmon {\n", "\tif false {\n"},
	// The search for a deadlock would visit every goroutine at each jump of the clock.
	{"proc.go", "\tgrunning := 0\n\tforEachG(", "\tgrunning := 1\n\t_ = ("},
	// This seed determines the hashes of maps and all of math/rand.
	{"rand.go", "\tglobalRand.state.Init(*seed)", "\t*seed = [32]byte{1}\n\tglobalRand.state.Init(*seed)"},
	// The clock would start in 2009, before the origin of the ballots.
	{"time_fake.go", "= 1257894000000000000", "= 1800000000000000000"},
	// The Go playground's binary headers would precede each error message.
	{"time_fake.go", "if !(fd == 1 || fd == 2) {", "if true {"},
}

// buildCluster builds the program in cluster/ into dir, and returns its path.
func buildCluster(dir string) (string, error) {
	overlay, err := writeOverlay(dir)
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, "cluster")
	// Valgrind needs seconds to read the debug information that -w omits.
	build := exec.Command("go", "build", "-trimpath", "-pgo=off", "-tags=faketime", "-ldflags=-w",
		"-overlay", overlay, "-o", binary, "unkai/internal/test/cost/cluster")
	build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOAMD64=v1")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return binary, nil
}

// writeOverlay writes the edited files of the runtime to dir, and returns the argument for go build -overlay.
func writeOverlay(dir string) (string, error) {
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	replacements := map[string]string{}
	for _, e := range edits {
		original := filepath.Join(strings.TrimSpace(string(goroot)), "src", "runtime", e.file)
		source, isEdited := replacements[original]
		if !isEdited {
			source = original
		}
		text, err := os.ReadFile(source)
		if err != nil {
			return "", err
		}
		if bytes.Count(text, []byte(e.old)) != 1 {
			return "", fmt.Errorf("%s has no %q: update internal/test/cost/build.go for this Go", original, e.old)
		}
		replacements[original] = filepath.Join(dir, e.file+".txt")
		text = bytes.Replace(text, []byte(e.old), []byte(e.replacement), 1)
		if err := os.WriteFile(replacements[original], text, 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replacements})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o600)
}
