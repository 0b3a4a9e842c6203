//go:build !unix

package disk

import "github.com/cockroachdb/pebble/v2/vfs"

type fileMapping []byte

func mapFile(vfs.File, int) fileMapping { return nil }

func (fileMapping) tryFill([]byte) bool { return false }

func (fileMapping) close() error { return nil }
