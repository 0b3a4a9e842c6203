// Command seeded writes a build overlay that makes internal/test/sim fully deterministic. The Go runtime
// randomizes simultaneous timers, select and map iteration, and it preempts slow goroutines. The
// overlay derives the random choices from the seed and disables preemption. It is for tests only:
//
//	go run ./internal/test/sim/seeded DIR && go test -overlay DIR/overlay.json ./internal/test/sim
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

var edits = []edit{
	{"time.go", "t.rand = cheaprand()", "t.rand = seededOr(cheaprand())"},
	{"select.go", "j := cheaprandn(uint32(norder + 1))", "j := seededOr(cheaprandn(uint32(norder+1))) % uint32(norder+1)"},
	{"rand.go", "func rand() uint64 {\n", "func rand() uint64 {\n\tif seeded {\n\t\treturn seededRand()\n\t}\n"},
	// Fix the hash seeds of maps from process start.
	{"rand.go", "	globalRand.state.Init(*seed)", "	*seed = [32]byte{1}\n	globalRand.state.Init(*seed)"},
	// Disable preemption (for up to 10 minutes) and mutex starvation mode.
	{"proc.go", "func retake(now int64) uint32 {\n", "func retake(now int64) uint32 {\n\tif seeded && now < seededUntil {\n\t\treturn 0\n\t}\n"},
	{"proc.go", "if pp.schedtick%61 == 0 &&", "if pp.schedtick%61 == 0 && !seeded &&"},
	{"sema.go", "func internal_sync_nanotime() int64 {\n", "func internal_sync_nanotime() int64 {\n\tif seeded {\n\t\treturn 1\n\t}\n"},
}

const runtimeSource = `package runtime

import _ "unsafe"

var (
	seeded      bool
	seededState uint64
	seededUntil int64
)

//go:linkname seedRuntime
func seedRuntime(seed uint64) {
	seeded, seededState, seededUntil = seed != 0, seed, nanotime()+600e9
}

// seededRand is splitmix64.
//
//go:nosplit
func seededRand() uint64 {
	seededState += 0x9e3779b97f4a7c15
	z := seededState
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

func seededOr(drawn uint32) uint32 {
	if seeded {
		return uint32(seededRand() >> 32)
	}
	return drawn
}
`

const simSource = `package sim

import _ "unsafe"

//go:linkname seedRuntime runtime.seedRuntime
func seedRuntime(seed uint64)

func init() { seedGo = seedRuntime }
`

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run ./internal/test/sim/seeded DIR")
		os.Exit(2)
	}
	if err := writeOverlay(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "seeded:", err)
		os.Exit(1)
	}
}

// writeOverlay writes patched copies of the Go runtime's files to dir, with an overlay.json for 'go
// test -overlay'. It fails if the patches do not apply to this version of Go.
func writeOverlay(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	out, err := exec.Command("go", "env", "GOROOT", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	goroot, module, ok := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if !ok {
		return fmt.Errorf("go env: %q", out)
	}
	runtime := filepath.Join(goroot, "src", "runtime")
	texts := map[string][]byte{
		filepath.Join(runtime, "seeded.go"):                                         []byte(runtimeSource),
		filepath.Join(filepath.Dir(module), "internal", "test", "sim", "seeded.go"): []byte(simSource),
	}
	for _, e := range edits {
		name := filepath.Join(runtime, e.file)
		if texts[name] == nil {
			if texts[name], err = os.ReadFile(name); err != nil {
				return err
			}
		}
		if bytes.Count(texts[name], []byte(e.old)) != 1 {
			return fmt.Errorf("this version of Go has no %q in %s: update the edits in internal/test/sim/seeded", e.old, name)
		}
		texts[name] = bytes.Replace(texts[name], []byte(e.old), []byte(e.replacement), 1)
	}
	replace := map[string]string{}
	for name, text := range texts {
		replace[name] = filepath.Join(dir, filepath.Base(filepath.Dir(name))+"_"+filepath.Base(name))
		if err := os.WriteFile(replace[name], text, 0o600); err != nil {
			return err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600)
}
