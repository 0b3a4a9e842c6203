package ring_test

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
