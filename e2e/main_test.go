// Package e2e tests the unkai binary as a black box.
package e2e

import (
	"testing"

	"unkai/e2e/internal/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
