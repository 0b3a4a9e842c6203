package access

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
