package bench

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
