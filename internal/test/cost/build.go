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

// edit is a text replacement in a file of a package.
type edit struct{ pkg, file, old, replacement string }

// The build tag faketime gives the runtime a virtual clock, which jumps to the next timer when no goroutine
// can run and no socket is ready. These edits remove the other causes of differences between runs, and the
// artifacts of a short run.
var edits = []edit{
	// The monitor thread preempts goroutines and polls the network in real time.
	{"runtime", "proc.go", "\tif haveSysmon {\n", "\tif false {\n"},
	// The search for a deadlock would visit every goroutine at each jump of the clock.
	{"runtime", "proc.go", "\tgrunning := 0\n\tforEachG(", "\tgrunning := 1\n\t_ = ("},
	// This seed determines the hashes of maps and all of math/rand.
	{"runtime", "rand.go", "\tglobalRand.state.Init(*seed)", "\t*seed = [32]byte{1}\n\tglobalRand.state.Init(*seed)"},
	// The clock would start in 2009, before the origin of the ballots.
	{"runtime", "time_fake.go", "= 1257894000000000000", "= 1800000000000000000"},
	// The Go playground's binary headers would precede each error message.
	{"runtime", "time_fake.go", "if !(fd == 1 || fd == 2) {", "if true {"},
	// A node samples every operation for its hot keys until it has measured its load, which takes longer than a
	// run. It then samples one in 16 at the rate of these loads. With this edit, it does so as soon as the fill has
	// allocated its counters.
	{
		"unkai/internal/telemetry/activity", "hot_keys.go", "\tif k.current.samples >= k.nextHalving {\n",
		"\tif k.current.samples == maxCounters {\nk.sampleMask.Store(15)\n} else if false {\n",
	},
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

// writeOverlay writes the edited files to dir, and returns the argument for go build -overlay.
func writeOverlay(dir string) (string, error) {
	replacements := map[string]string{}
	for _, e := range edits {
		pkgDir, err := exec.Command("go", "list", "-find", "-f", "{{.Dir}}", e.pkg).Output()
		if err != nil {
			return "", fmt.Errorf("go list %s: %w", e.pkg, err)
		}
		original := filepath.Join(strings.TrimSpace(string(pkgDir)), e.file)
		source, isEdited := replacements[original]
		if !isEdited {
			source = original
		}
		text, err := os.ReadFile(source)
		if err != nil {
			return "", err
		}
		if bytes.Count(text, []byte(e.old)) != 1 {
			return "", fmt.Errorf("%s has no %q: update internal/test/cost/build.go", original, e.old)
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
