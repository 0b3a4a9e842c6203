package ring_test

import "unkai/internal/test/testenv"

func init() { testenv.FixRapidSeed() }
