package store

import "unkai/internal/testenv"

func init() { testenv.FixRapidSeed() }
