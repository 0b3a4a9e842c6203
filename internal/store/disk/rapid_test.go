package disk

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
