package security

import (
	"testing"

	"unkai/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
