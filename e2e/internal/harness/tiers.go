package harness

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// RequireFullTier skips a test outside the full tier, because it is slow or only checks timing.
func RequireFullTier(t testing.TB) {
	t.Helper()
	if !testenv.IsFull() {
		t.Skipf("full tier only: UNKAI_FULL=1 %s", goTestCommand(t))
	}
}

// RequireIdleMachine restricts a test to the full tier without -short, because a slow machine could fail
// its requests. That tier passes -short when it uses the race detector. The test may call t.Parallel only if
// all parallel tests of its package leave the machine mostly idle.
func RequireIdleMachine(t testing.TB) {
	t.Helper()
	RequireFullTier(t)
	if testing.Short() {
		t.Skip("needs the machine's full speed; omit -short")
	}
}

// goTestCommand returns the command that runs only this test, from the root of the repository.
func goTestCommand(t testing.TB) string {
	dir, _ := os.Getwd() // repoRoot reports the error
	return fmt.Sprintf("go test .%s -run '^%s$'", strings.TrimPrefix(dir, repoRoot()), t.Name())
}

// EnvInt returns the number in an environment variable, or fallback if the variable is empty.
func EnvInt(name string, fallback int64) int64 {
	s := os.Getenv(name)
	if s == "" {
		return fallback
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s=%q is not a number", name, s))
	}
	return n
}

// seedSetting seeds all random choices of a run. The value 0 picks a random seed.
var seedSetting = EnvInt("UNKAI_E2E_SEED", 1)

// Seed returns the test's random seed. If the test fails, it logs the command to replay it.
func Seed(t testing.TB) uint64 {
	s := uint64(seedSetting)
	if s == 0 {
		s = uint64(rand.Uint32()) + 1
	}
	t.Cleanup(func() {
		if t.Failed() {
			tierEnv := ""
			if testenv.IsFull() {
				tierEnv = "UNKAI_FULL=1 "
			}
			t.Logf("replay: %sUNKAI_E2E_SEED=%d %s", tierEnv, s, goTestCommand(t))
		}
	})
	return s
}

// NewRand returns an independent random stream for one actor of a test.
func NewRand(seed uint64, actor int) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(actor)))
}
