//go:build !unix

package disk

func readFileLimit() uint64 { return 0 }
