package memory

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
