package topology

import "unkai/internal/test/testenv"

func init() { testenv.FixRapidSeed() }
