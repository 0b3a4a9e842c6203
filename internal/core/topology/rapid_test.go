package topology

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
