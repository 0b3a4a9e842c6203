//go:build !cgo || !linux

package resources

func limitMallocOverhead() {}
